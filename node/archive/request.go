package archive

import (
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"path"
	"regexp"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/ringmod/ringmod/internal/work"
)

var regionName = regexp.MustCompile(`^[\w.-]{1,64}$`)

// inRegion calls request with the current client. If the server redirects to another region,
// inRegion switches the client to that region and calls request again.
func (b *bucket) inRegion(request func(minio.Core) error) error {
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

func (b *bucket) get(ctx context.Context, key string) (body io.ReadCloser, info minio.ObjectInfo, err error) {
	err = b.inRegion(func(c minio.Core) (err error) {
		body, info, _, err = c.GetObject(ctx, b.name, key, minio.GetObjectOptions{})
		return err
	})
	return body, info, err
}

// stat returns an object's metadata. It uses GET, because a 404 to HEAD does not distinguish a
// missing key from a missing bucket.
func (b *bucket) stat(ctx context.Context, key string) (minio.ObjectInfo, error) {
	body, info, err := b.get(ctx, key)
	if err == nil {
		_ = body.Close()
	}
	return info, err
}

type putError struct{ error }

func (e putError) Unwrap() error { return e.error }

// put stores content in one request, because a multipart upload would not be conditional.
func (b *bucket) put(ctx context.Context, key string, content *io.SectionReader, opts *minio.PutObjectOptions) error {
	sum, err := contentMD5(content) // buckets with Object Lock require Content-MD5
	if err != nil {
		return err
	}
	size := content.Size()
	opts.DisableContentSha256 = size == 0 // disable chunk signing for an empty body: the server would leave the final chunk unread and parse it as the next request
	opts.ContentType = contentType(key)
	opts.ServerSideEncryption = b.encryption
	return b.inRegion(func(c minio.Core) error {
		info, err := c.PutObject(ctx, b.name, key, io.NewSectionReader(content, 0, size), size, sum, "", *opts)
		if err != nil {
			return putError{err}
		}
		if info.ETag == "" {
			return notS3("200 OK without an ETag")
		}
		return nil
	})
}

func contentMD5(content *io.SectionReader) (string, error) {
	var source io.ReaderAt = content
	if outer, _, _ := content.Outer(); isStalling(outer) { // hashing must not trigger the stallingReader's pause, which has to occur during the request
		source = zeros{}
	}
	sum := md5.New()
	_, err := io.Copy(sum, io.NewSectionReader(source, 0, content.Size()))
	return base64.StdEncoding.EncodeToString(sum.Sum(nil)), err
}

func contentType(name string) string {
	switch path.Ext(name) {
	case ".zip":
		return "application/zip"
	case ".info":
		return "application/json"
	}
	if path.Base(name) == "@latest" {
		return "application/json"
	}
	return "text/plain; charset=utf-8"
}

// responseOf returns the server's error response, or the zero value if err is not one.
func responseOf(err error) minio.ErrorResponse {
	resp, _ := errors.AsType[minio.ErrorResponse](err)
	return resp
}

func statusOf(err error) int { return responseOf(err).StatusCode }

// isAbsent reports whether the server confirmed that the bucket has no such key.
func isAbsent(err error) bool {
	return statusOf(err) == http.StatusNotFound && responseOf(err).Code == minio.NoSuchKey
}

// isConflict reports whether a write's condition failed or the write raced with another request.
func isConflict(err error) bool {
	return statusOf(err) == http.StatusPreconditionFailed || statusOf(err) == http.StatusConflict
}

// isNotImplemented reports whether the server does not implement a header of the request.
func isNotImplemented(err error) bool { return statusOf(err) == http.StatusNotImplemented }

func isThrottled(err error) bool { return statusOf(err) == http.StatusTooManyRequests }

const (
	// throttlePause is the minimum wait after a 429: some stores allow one write per second to each key.
	throttlePause = time.Second
	// maxRetries limits the retries of one Create, Update or Remove after 429 and 5xx responses.
	maxRetries = 3
)

var writeBackoff = work.Backoff{Min: 15 * time.Millisecond, Max: 1500 * time.Millisecond}

type retrier struct {
	pauses   int
	failures int
}

// after reports whether to retry after err, and if so waits first. Conflicts have no retry limit.
func (r *retrier) after(ctx context.Context, err error) bool {
	if isConflict(err) {
		return r.pause(ctx)
	}
	r.failures++
	switch {
	case r.failures > maxRetries:
		return false
	case isThrottled(err):
		return work.Sleep(ctx, throttlePause+rand.N(throttlePause/2)) == nil
	default:
		return statusOf(err) >= http.StatusInternalServerError && !isNotImplemented(err) && r.pause(ctx)
	}
}

// pause waits for a delay that grows with each call, and reports whether ctx is still active.
func (r *retrier) pause(ctx context.Context) bool {
	r.pauses++
	return work.Sleep(ctx, writeBackoff.Delay(r.pauses-1)) == nil
}
