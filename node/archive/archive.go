// Package archive stores files permanently in an S3-compatible bucket or a directory.
//
// Files are named as in the GOPROXY protocol, so an archive also works as a GOPROXY without
// ringmod. A name is an escaped target (see internal/target) or any other relative slash path.
// Names that start with a dot are auxiliary files and are never listed.
//
// A Store guarantees the following:
//
//   - A file is either complete or absent.
//   - Exactly one Create of a name succeeds, across all processes. TryCreate tests whether a
//     store supports this.
//   - Concurrent calls of Update lose no changes.
//
// A Store retries only briefly, sets no timeouts and does not verify content. Callers must pass a
// context with a deadline and tolerate outages. Calls on a hung file system ignore the context.
package archive

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"net/url"
	"path/filepath"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/sysfile"
)

// Info describes a file.
type Info struct {
	Name     string
	Size     int64
	Modified time.Time
}

// Object is an opened file. The caller closes Body.
type Object struct {
	Info

	Body io.ReadCloser
}

// Store is what a place must do to be an archive. Its methods may be called concurrently.
type Store interface {
	// Open returns the file of that name, fs.ErrNotExist where there is none.
	Open(ctx context.Context, name string) (*Object, error)
	// Create stores content under a name that no file has. existing is the file that was there
	// first; content is stored if both results are nil. After an error it may be stored all the
	// same, or still come to be: who creates the name again, and finds an existing file, compares
	// the bytes (Same).
	Create(ctx context.Context, name string, content *io.SectionReader) (existing *Info, err error)
	// Update replaces a small file by what change makes of it. old is nil where there is none;
	// when change returns the same bytes, nothing is written. It may be called several times,
	// also with what it has returned before.
	Update(ctx context.Context, name string, change func(old []byte) []byte) error
	// Remove removes a file. Removing what is not there is no error.
	Remove(ctx context.Context, name string) error
	// List yields the files whose names begin with prefix and are greater than after, in any order. An error is
	// the last that it yields.
	List(ctx context.Context, prefix, after string) iter.Seq2[Info, error]
}

// Config says where an archive is.
type Config struct {
	URL string      // s3://BUCKET/PREFIX or file:///FOLDER
	TLS *tls.Config // for stores by https; nil = the machine's authorities

	Encryption string // server-side encryption of new objects: "sse-s3" or "sse-kms"; "" = the bucket's default
	KMSKeyID   string // for "sse-kms"; "" = the store's default key
}

// Open returns the archive at an address. It does no I/O but reading settings, and fails only
// for what no later attempt would mend.
func Open(cfg Config) (Store, error) {
	u, err := url.Parse(sysfile.URL(cfg.URL))
	if err != nil {
		return nil, errors.New("invalid URL: use s3://BUCKET/PREFIX or file:///DIR")
	}
	if u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		return nil, errors.New("the URL must contain only a bucket and prefix, or a directory; " +
			"set credentials and endpoint with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL, or in the AWS configuration files")
	}
	switch {
	case filepath.IsAbs(cfg.URL):
		return nil, errors.New("use file://" + cfg.URL + " for a directory")
	case u.Scheme != "s3" && cfg.Encryption+cfg.KMSKeyID != "":
		return nil, errors.New("--archive-encryption and --archive-kms-key-id require an s3:// archive")
	case u.Scheme == "file" && u.Host == "" && filepath.IsAbs(sysfile.FromURL(u.Path)):
		return openDir(sysfile.FromURL(u.Path)), nil
	case u.Scheme == "s3" && u.Host != "":
		return openBucket(u.Host, strings.Trim(u.Path, "/"), cfg)
	case u.Scheme == "gs":
		return nil, errors.New("use s3:// instead of gs://, with AWS_ENDPOINT_URL=https://storage.googleapis.com and an HMAC key")
	default:
		return nil, errors.New("must be s3://BUCKET/PREFIX or file:///DIR")
	}
}

// A call may take baseTime, and a second more for each slowest bytes.
const (
	baseTimeout       = 30 * time.Second
	minBytesPerSecond = 64 << 10
)

// Patience returns how long to wait for a call that moves size bytes.
func Patience(size int64) time.Duration {
	return baseTimeout + time.Duration(size/minBytesPerSecond)*time.Second
}

// Bytes returns data as content for Create.
func Bytes(data []byte) *io.SectionReader {
	return io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data)))
}

// Read returns a small file, of limit bytes at most; fs.ErrNotExist where there is none.
func Read(ctx context.Context, s Store, name string, limit int64) ([]byte, error) {
	file, err := s.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	defer file.Body.Close()
	data, err := io.ReadAll(io.LimitReader(file.Body, limit+1))
	if err == nil && int64(len(data)) > limit {
		err = fmt.Errorf("%s is larger than %d bytes", name, limit)
	}
	return data, err
}

// Same reports whether the file of that name has the bytes of content.
func Same(ctx context.Context, s Store, name string, content *io.SectionReader) (bool, error) {
	file, err := s.Open(ctx, name)
	if err != nil {
		return false, err
	}
	defer file.Body.Close()
	if file.Size != content.Size() {
		return false, nil
	}
	theirs, ours := make([]byte, 64<<10), make([]byte, 64<<10)
	for off := int64(0); off < content.Size(); {
		n := min(int64(len(ours)), content.Size()-off)
		if _, err := content.ReadAt(ours[:n], off); err != nil && !errors.Is(err, io.EOF) {
			return false, err
		}
		if _, err := io.ReadFull(file.Body, theirs[:n]); err != nil {
			return false, err
		}
		if !bytes.Equal(theirs[:n], ours[:n]) {
			return false, nil
		}
		off += n
	}
	return true, nil
}

func checkName(op, name string) error {
	if !fs.ValidPath(name) || name == "." || strings.ContainsAny(name, "\x00\\") {
		return &fs.PathError{Op: op, Path: name, Err: fs.ErrInvalid}
	}
	return nil
}

func notExist(name string) error { return &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist} }
