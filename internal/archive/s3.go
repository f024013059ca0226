package archive

import (
	"context"
	"errors"
	"io"
	"iter"
	"net/http"
	"os"
	"regexp"
	"sync/atomic"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/encrypt"

	"github.com/ringmod/ringmod/internal/archive/internal/objects"
)

// s3Bucket implements objects.Service for an S3-compatible store.
type s3Bucket struct {
	settings   *settings
	client     atomic.Pointer[minio.Client] // replaced after a redirect to another region
	name       string
	encryption encrypt.ServerSide // nil for the bucket's default
	pays       bool               // reads accept the charges of a Requester Pays bucket
}

// writerKey is the metadata key of objects.PutOptions.Writer.
const writerKey = "Ringmod-Writer"

func openS3(name string, cfg Config) (*s3Bucket, error) {
	encryption, err := parseEncryption(cfg.Encryption, cfg.KMSKeyID)
	if err != nil {
		return nil, err
	}
	settings, err := readSettings(cfg.TLS)
	if err != nil {
		return nil, err
	}
	client, err := settings.client()
	if err != nil {
		return nil, err
	}
	b := &s3Bucket{settings: settings, name: name, encryption: encryption, pays: os.Getenv("AWS_REQUEST_PAYER") == "requester"}
	b.client.Store(client)
	return b, nil
}

var regionName = regexp.MustCompile(`^[\w.-]{1,64}$`)

// inRegion calls request with the current client. If the server redirects to another region,
// inRegion switches the client to that region and calls request again.
func (b *s3Bucket) inRegion(request func(minio.Core) error) error {
	err := request(minio.Core{Client: b.client.Load()})
	resp := responseOf(err)
	redirected := resp.StatusCode == http.StatusMovedPermanently || resp.StatusCode == http.StatusTemporaryRedirect ||
		resp.Code == minio.AuthorizationHeaderMalformed || resp.Code == minio.InvalidRegion || resp.Code == "IllegalLocationConstraintException"
	if !redirected || !regionName.MatchString(resp.Region) {
		return err
	}
	moved := *b.settings
	moved.region = resp.Region
	client, err := moved.client()
	if err != nil {
		return err
	}
	b.client.Store(client)
	return request(minio.Core{Client: client})
}

func (b *s3Bucket) acceptCharges(setHeader func(key, value string)) {
	if b.pays {
		setHeader("X-Amz-Request-Payer", "requester")
	}
}

func attrsOf(info minio.ObjectInfo) objects.Attrs {
	return objects.Attrs{Key: info.Key, Size: info.Size, Modified: info.LastModified, Version: info.ETag, Writer: info.UserMetadata[writerKey]}
}

func (b *s3Bucket) Get(ctx context.Context, key string) (body io.ReadCloser, attrs objects.Attrs, err error) {
	var info minio.ObjectInfo
	var opts minio.GetObjectOptions
	b.acceptCharges(opts.Set)
	err = b.inRegion(func(c minio.Core) (err error) {
		body, info, _, err = c.GetObject(ctx, b.name, key, opts)
		if err == nil && info.Size < 0 {
			return errors.Join(objects.ErrNoLength, body.Close())
		}
		return err
	})
	return body, attrsOf(info), b.failure(err)
}

// Stat uses GET, because a 404 to HEAD does not distinguish a missing key from a missing bucket.
func (b *s3Bucket) Stat(ctx context.Context, key string) (objects.Attrs, error) {
	body, attrs, err := b.Get(ctx, key)
	if err == nil {
		_ = body.Close()
	}
	return attrs, err
}

type putError struct{ error }

func (e putError) Unwrap() error { return e.error }

func (b *s3Bucket) Put(ctx context.Context, key string, content *io.SectionReader, opts objects.PutOptions) error {
	size := content.Size()
	put := minio.PutObjectOptions{
		ContentType: opts.ContentType, ServerSideEncryption: b.encryption,
		DisableContentSha256: size == 0, // disable chunk signing for an empty body: the server would leave the final chunk unread and parse it as the next request
	}
	if opts.Writer != "" {
		put.UserMetadata = map[string]string{writerKey: opts.Writer}
	}
	switch {
	case opts.IfAbsent:
		put.SetMatchETagExcept("*")
	case opts.IfVersion == "":
	case opts.Unquoted:
		ctx = context.WithValue(ctx, unquotedETag{}, opts.IfVersion)
	default:
		put.SetMatchETag(opts.IfVersion)
	}
	return b.failure(b.inRegion(func(c minio.Core) error {
		info, err := c.PutObject(ctx, b.name, key, io.NewSectionReader(content, 0, size), size, opts.MD5, "", put)
		if err != nil {
			return putError{err}
		}
		if info.ETag == "" {
			return notS3("200 OK without an ETag")
		}
		return nil
	}))
}

func (b *s3Bucket) Delete(ctx context.Context, key string) error {
	return b.failure(b.inRegion(func(c minio.Core) error { return c.RemoveObject(ctx, b.name, key, minio.RemoveObjectOptions{}) }))
}

func (b *s3Bucket) List(ctx context.Context, prefix string) iter.Seq2[objects.Attrs, error] {
	return func(yield func(objects.Attrs, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		err := b.inRegion(func(c minio.Core) error {
			opts := minio.ListObjectsOptions{Prefix: prefix, Recursive: true}
			b.acceptCharges(opts.Set)
			for obj := range c.ListObjectsIter(ctx, b.name, opts) {
				if obj.Err != nil {
					return obj.Err
				}
				if !yield(attrsOf(obj), nil) {
					return nil
				}
			}
			return ctx.Err() // if ctx ends, the iterator stops without reporting an error
		})
		if err != nil {
			yield(objects.Attrs{}, b.failure(err))
		}
	}
}

// responseOf returns the server's error response, or the zero value if err is not one.
func responseOf(err error) minio.ErrorResponse {
	resp, _ := errors.AsType[minio.ErrorResponse](err)
	return resp
}

func kindOf(resp minio.ErrorResponse) objects.Kind {
	switch status := resp.StatusCode; {
	case status == http.StatusNotFound && resp.Code == minio.NoSuchKey:
		return objects.Absent
	case status == http.StatusPreconditionFailed:
		return objects.Mismatch
	case status == http.StatusConflict:
		return objects.Conflict
	case status == http.StatusTooManyRequests:
		return objects.Throttled
	case status == http.StatusNotImplemented:
		return objects.Unsupported
	case status >= http.StatusInternalServerError:
		return objects.Transient
	}
	return objects.Other
}
