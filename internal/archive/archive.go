// Package archive provides the archive's storage backends: a directory, an S3-compatible bucket, Azure
// Blob Storage and Google Cloud Storage. Package archiver decides what a node stores there, and when.
//
// Files are named as in the GOPROXY protocol, so an archive also works as a GOPROXY without
// ringmod. A name is an escaped target (see internal/target) or any other relative slash path.
// Names that start with a dot are auxiliary files and are never listed.
//
// A Store guarantees the following; the last two require conditional writes in a bucket:
//
//   - A file is either complete or absent.
//   - Exactly one Create of a name succeeds, across all processes. TryCreate tests this.
//   - Concurrent calls of Update lose no changes.
//
// A bucket uses If-None-Match for Create, and If-Match for Update. A directory uses a hard link and a lock.
//
// A Store retries conflicts without limit and other failures only briefly. It sets no timeouts and
// does not verify content. Callers must pass a context with a deadline and tolerate outages. Calls
// on a hung file system ignore the context.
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

	"github.com/minio/minio-go/v7"

	"github.com/ringmod/ringmod/internal/archive/internal/azure"
	"github.com/ringmod/ringmod/internal/archive/internal/gcs"
	"github.com/ringmod/ringmod/internal/archive/internal/objects"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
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

// Store is the storage backend of an archive. Its methods are safe for concurrent use.
type Store interface {
	// Open opens the named file. The error matches fs.ErrNotExist if it does not exist.
	Open(ctx context.Context, name string) (*Object, error)
	// Create stores content under name, or returns the existing file. If both results are nil,
	// content was stored. After an error the write may have succeeded or still succeed, so a caller
	// that retries and finds a file should compare the content with Same.
	Create(ctx context.Context, name string, content *io.SectionReader) (existing *Info, err error)
	// Update replaces a small file with the result of change(old), where old is nil if the file
	// does not exist. Nothing is written if the content is unchanged. The change function may be
	// called several times, even with its own earlier result.
	Update(ctx context.Context, name string, change func(old []byte) []byte) error
	// Remove removes a file. It is not an error if the file does not exist.
	Remove(ctx context.Context, name string) error
	// List yields, in any order, the files whose names start with prefix and satisfy name > after.
	// It stops once it has yielded an error.
	List(ctx context.Context, prefix, after string) iter.Seq2[Info, error]
}

// Config specifies the location and settings of an archive.
type Config struct {
	URL string      // s3://BUCKET/PREFIX, azblob://CONTAINER/PREFIX, gs://BUCKET/PREFIX or file:///DIR
	TLS *tls.Config // for HTTPS endpoints; if nil, the system's CAs are trusted

	Encryption string // server-side encryption of new objects: "sse-s3", "sse-kms", or "" for the bucket's default
	KMSKeyID   string // for "sse-kms"; if empty, the store's default key is used
}

const urlForms = "s3://BUCKET/PREFIX, azblob://CONTAINER/PREFIX, gs://BUCKET/PREFIX or file:///DIR"

// Open returns the archive at cfg.URL. It reads local settings but does not contact the store.
func Open(cfg Config) (Store, error) {
	u, err := url.Parse(sysfile.URL(cfg.URL))
	if err != nil {
		return nil, errors.New("invalid URL: use " + urlForms)
	}
	switch {
	case u.User != nil || u.RawQuery != "" || u.Fragment != "":
		return nil, errors.New("the URL must contain only a bucket and prefix, or a directory; " + credentialAdvice(u.Scheme))
	case filepath.IsAbs(cfg.URL):
		return nil, errors.New("use file://" + cfg.URL + " for a directory")
	case u.Scheme != "s3" && cfg.Encryption+cfg.KMSKeyID != "":
		return nil, errors.New("--archive-encryption and --archive-kms-key-id require an s3:// archive")
	case u.Scheme == "file" && u.Host == "" && filepath.IsAbs(sysfile.FromURL(u.Path)):
		return openDir(sysfile.FromURL(u.Path)), nil
	}
	service, err := openService(u.Scheme, u.Host, cfg)
	if err != nil {
		return nil, err
	}
	return &bucket{service: service, prefix: strings.TrimPrefix(strings.Trim(u.Path, "/")+"/", "/"), lenient: u.Scheme == "s3"}, nil
}

func openService(scheme, name string, cfg Config) (objects.Service, error) {
	transport, err := minio.DefaultTransport(true)
	if err != nil {
		return nil, err
	}
	transport.TLSClientConfig = cfg.TLS
	switch {
	case name == "":
	case scheme == "s3":
		return openS3(name, cfg)
	case scheme == "azblob":
		return azure.Open(name, recoveringTransport{transport})
	case scheme == "gs":
		return gcs.Open(name, recoveringTransport{transport})
	}
	return nil, errors.New("must be " + urlForms)
}

func credentialAdvice(scheme string) string {
	switch scheme {
	case "s3", "file":
		return "set credentials and endpoint with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL, or in the AWS configuration files"
	case "azblob":
		return "set the account and credentials with AZURE_STORAGE_ACCOUNT and AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN"
	case "https":
		return "for an Azure SAS URL, put it in AZURE_STORAGE_SAS_TOKEN and use azblob://CONTAINER; otherwise use " + urlForms
	case "gs":
		return "set credentials with GOOGLE_APPLICATION_CREDENTIALS"
	}
	return "use " + urlForms + ", with credentials in the environment"
}

// A call's timeout is baseTimeout plus the time to transfer its data at minBytesPerSecond.
const (
	baseTimeout       = 30 * time.Second
	minBytesPerSecond = 64 << 10
)

// Patience returns the timeout for a call that transfers size bytes.
func Patience(size int64) time.Duration {
	return baseTimeout + time.Duration(size/minBytesPerSecond)*time.Second
}

// Bytes wraps data in the reader type that [Store.Create] accepts.
func Bytes(data []byte) *io.SectionReader {
	return io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data)))
}

// Read returns the content of the named file, and fails if it exceeds limit bytes. The error
// matches fs.ErrNotExist if the file does not exist.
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

func checkName(op, name string) error {
	if !fs.ValidPath(name) || name == "." || strings.ContainsAny(name, "\x00\\") {
		return &fs.PathError{Op: op, Path: name, Err: fs.ErrInvalid}
	}
	return nil
}

func notExist(name string) error { return &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist} }
