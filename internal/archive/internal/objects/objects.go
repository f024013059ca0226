// Package objects defines the interface to an object storage service, and the HTTP code that its
// clients share.
package objects

import (
	"context"
	"errors"
	"io"
	"iter"
	"time"
)

// Service is one bucket of an object storage service. Its methods do not retry, except for a page
// of a listing. A refused request fails with an [*Error].
type Service interface {
	// Get opens an object. The Writer attribute may be missing.
	Get(ctx context.Context, key string) (io.ReadCloser, Attrs, error)
	Stat(ctx context.Context, key string) (Attrs, error)
	// Put stores content in a single request, so that the service evaluates the condition atomically.
	Put(ctx context.Context, key string, content *io.SectionReader, opts PutOptions) error
	Delete(ctx context.Context, key string) error
	// List yields the key, size and time of the objects under prefix. It ends after an error.
	List(ctx context.Context, prefix string) iter.Seq2[Attrs, error]
}

// Attrs describes an object.
type Attrs struct {
	Key      string
	Size     int64
	Modified time.Time
	Version  string // ETag or generation
	Writer   string // PutOptions.Writer of the write that created the object
}

// PutOptions are the metadata and the condition of a write.
type PutOptions struct {
	ContentType string
	MD5         string // base64; the service rejects other content
	Writer      string // random ID that lets a writer recognize its own object after a lost response

	IfAbsent  bool
	IfVersion string
	Unquoted  bool // S3 only: send IfVersion without quotes
}

// Kind classifies an error by how the caller must react.
type Kind int

// The kinds of error.
const (
	Other       Kind = iota // a retry would not help, or there was no response
	Absent                  // the service confirmed that the bucket exists and the object does not
	Mismatch                // the condition of a write does not hold
	Conflict                // a write raced with another request
	Throttled               // the service is limiting the request rate
	Transient               // a server error
	Unsupported             // the service does not implement a header of the request
	Immutable               // a retention policy or hold forbids replacing or deleting the object
)

// Error is a failed request. Its text names the bucket, the endpoint and any known fix.
type Error struct {
	Kind  Kind
	Text  string
	Cause error // may be nil
}

func (e *Error) Error() string { return e.Text }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Cause }

// KindOf returns the kind of err, or Other if it is nil or not an [*Error].
func KindOf(err error) Kind {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Kind
	}
	return Other
}
