package upstream

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

// An interrupted body is resumed at most maxResumes times. If range requests are possible, the
// count is reset whenever an attempt delivers at least resumeProgress new bytes.
const (
	maxResumes     = 8
	resumeProgress = 1 << 20
)

// Limit returns the maximum size in bytes of a file of the given kind. The limits for zip and
// go.mod files are those of the go command (golang.org/x/mod/zip).
func Limit(kind target.Kind) int64 {
	switch kind {
	case target.Zip:
		return 500 << 20
	case target.Mod, target.List:
		return 16 << 20
	default:
		return 1 << 20
	}
}

func tooLarge(source string, kind target.Kind) *cacheapi.Error {
	return broken(source, nil, "response exceeds the %d MiB limit for %v files", Limit(kind)>>20, kind)
}

// body streams one file, and resumes with a new request if the connection breaks.
type body struct {
	request

	c   *Client
	ctx context.Context //nolint:containedctx // resuming in Read needs the caller's context

	rc        io.ReadCloser
	size      int64 // -1 while unknown
	validator string
	off       int64
	sum       maphash.Hash // hash of the bytes read so far
	err       error        // if set, returned by all further reads

	resumes  int
	resumeAt int64     // offset of the last resumption
	deadline time.Time // when to give up resuming; reset to zero whenever data arrives
}

// rangeValidator returns a value for If-Range (RFC 9110, 13.1.5): a strong ETag, or else a
// Last-Modified time old enough to be a strong validator. If it returns "", no range may be
// requested, because parts of different revisions of the file could be joined.
func rangeValidator(resp *http.Response) string {
	if resp.Uncompressed {
		return "" // body.off counts decompressed bytes, but a range would refer to compressed ones
	}
	if etag := resp.Header.Get("ETag"); strings.HasPrefix(etag, `"`) {
		return etag
	}
	modified, err := http.ParseTime(resp.Header.Get("Last-Modified"))
	date, dateErr := http.ParseTime(resp.Header.Get("Date"))
	if err != nil || dateErr != nil || date.Sub(modified) < time.Minute {
		return ""
	}
	return resp.Header.Get("Last-Modified")
}

// Read implements io.Reader. An error is io.EOF or a *cacheapi.Error, and later reads repeat it.
func (b *body) Read(p []byte) (int, error) {
	for b.err == nil {
		n, err := b.rc.Read(p)
		if n > 0 {
			b.advance(p[:n])
		}
		if err != nil && b.err == nil {
			b.handleEnd(err)
			b.failOver()
		}
		if n > 0 {
			return n, nil
		}
	}
	return 0, b.err
}

// advance accounts for the bytes p that Read is about to return, and enforces the size limits.
func (b *body) advance(p []byte) {
	b.off += int64(len(p))
	b.sum.Write(p)
	b.deadline = time.Time{}
	switch {
	case b.off > Limit(b.kind):
		b.fail(tooLarge(b.src.host.Name(), b.kind))
	case b.size >= 0 && b.off > b.size:
		b.fail(broken(b.src.host.Name(), nil, "response is longer than its declared %d bytes", b.size))
	}
}

// handleEnd handles an error from reading b.rc, including io.EOF. It resumes an incomplete download
// if it can, and otherwise sets b.err.
func (b *body) handleEnd(err error) {
	complete := b.off == b.size || (b.size < 0 && errors.Is(err, io.EOF))
	if complete {
		b.queue.Completed()
		b.fail(io.EOF)
		return
	}
	if encErr := encodingError(b.src.host.Name(), err); encErr != nil {
		b.fail(encErr)
		return
	}
	if b.ctx.Err() == nil && b.queue.Overloaded(0, "connection lost") {
		b.queue.Leave()
	}
	for b.err == nil {
		if b.deadline.IsZero() {
			b.deadline = time.Now().Add(b.c.cfg.Timeouts.Retry)
		}
		if b.off-b.resumeAt >= resumeProgress && b.validator != "" {
			b.resumes = 0
		}
		if b.resumes == maxResumes || time.Now().After(b.deadline) || b.ctx.Err() != nil {
			b.fail(b.interruptedError(err))
			return
		}
		b.resumes++
		b.resumeAt = b.off
		if err = b.resume(err); err == nil {
			return
		}
	}
}

// failOver continues a failed download at the proxies that would have been tried if it had failed before its first byte.
// The error stays unless one of them has a file that begins with the bytes already returned.
func (b *body) failOver() {
	cause := b.err
	if cause == nil || errors.Is(cause, io.EOF) {
		return
	}
	isProxyNext := func() bool { return len(b.rest) > 1 && b.rest[1].kind == proxyEntry }
	for isProxyNext() && b.rest[0].fallsThrough(asError(b.err)) && b.ctx.Err() == nil {
		b.rest = b.rest[1:]
		b.src, b.options.SkipThrottled = b.rest[0].source, hasAlternative(b.rest, 0)
		b.queue = b.src.host.NewRequest(true, b.options)
		b.err, b.validator, b.resumes, b.deadline = nil, "", 0, time.Time{}
		if b.resume(cause) != nil {
			b.fail(cause)
		}
		if b.err == nil {
			return
		}
	}
	b.err = cause
}

func (b *body) interruptedError(err error) error {
	if b.ctx.Err() != nil {
		return contextError(b.ctx, b.src.host.Name())
	}
	total := ""
	if b.size >= 0 {
		total = fmt.Sprintf(" of %d", b.size)
	}
	if s, ok := errors.AsType[*timeoutError](err); ok {
		text := fmt.Sprintf("%s after %d%s bytes", s.text, b.off, total)
		return slow(b.src.host.Name(), err, text)
	}
	return broken(b.src.host.Name(), err, "connection lost after %d%s bytes", b.off, total)
}

func (b *body) fail(err error) {
	b.err = err
	_ = b.rc.Close()
	b.queue.Leave()
}

func (b *body) requestRest(err error) (*http.Response, error) {
	b.c.cfg.Logger.DebugContext(b.ctx, "upstream download interrupted, resuming", "upstream", b.src.host.Name(), "key", b.name, "bytes", b.off, "err", err)
	if b.resumes > 1 && work.Sleep(b.ctx, b.c.backoff(b.resumes-1)) != nil {
		return nil, contextError(b.ctx, b.src.host.Name())
	}
	header := http.Header{}
	if b.validator != "" && b.off > 0 {
		header.Set("Range", fmt.Sprintf("bytes=%d-", b.off))
		header.Set("If-Range", b.validator)
	}
	return b.c.send(b.ctx, b.request, header)
}

// resume restarts the download after err. If it returns nil, either b.rc continues at b.off or
// b.err is set. If it returns an error, the caller may try again.
func (b *body) resume(err error) error {
	_ = b.rc.Close()
	resp, err := b.requestRest(err) //nolint:bodyclose // the body becomes b.rc, which b.fail closes
	if err != nil {
		if e := asError(err); e.Reason.Absent() || e.Reason == cacheapi.Denied { // the file existed a moment ago, so this must not be reported as "not found" or "denied"
			cause := error(e)
			if e.Reason.Absent() && b.kind == target.Zip { // for failOver
				cause = errFalseNotFound
			}
			err = broken(e.Source, cause, "file changed during the download: %s", e.Text)
		}
		b.fail(err)
		return nil
	}
	b.rc = resp.Body
	if resp.StatusCode == http.StatusPartialContent {
		return b.acceptRange(resp)
	}
	return b.skipPrefix(resp)
}

func (b *body) failChanged() error {
	b.fail(broken(b.src.host.Name(), nil, "file changed during the download"))
	return nil
}

// acceptRange checks that a 206 response continues the same file at b.off.
func (b *body) acceptRange(resp *http.Response) error {
	start, total, ok := parseContentRange(resp.Header.Get("Content-Range"))
	etag := resp.Header.Get("ETag")
	continues := ok && start == b.off
	sizeChanged := total >= 0 && b.size >= 0 && total != b.size
	etagChanged := etag != "" && strings.HasPrefix(b.validator, `"`) && etag != b.validator
	if !continues || sizeChanged || etagChanged {
		return b.failChanged()
	}
	if b.size < 0 {
		b.size = total
	}
	return nil
}

// skipPrefix handles a 200 response, which starts the file over. It discards as many bytes as were
// already returned, and fails the download if their hash differs. The hash seed is random, so an
// upstream cannot construct a collision.
func (b *body) skipPrefix(resp *http.Response) error {
	if resp.ContentLength >= 0 && b.size >= 0 && resp.ContentLength != b.size {
		return b.failChanged()
	}
	b.validator = rangeValidator(resp)
	var prefix maphash.Hash
	prefix.SetSeed(b.sum.Seed())
	if n, err := io.CopyN(&prefix, resp.Body, b.off); err != nil {
		if errors.Is(err, io.EOF) && resp.ContentLength < 0 && n < b.off {
			return b.failChanged()
		}
		return err
	}
	if prefix.Sum64() != b.sum.Sum64() {
		return b.failChanged()
	}
	if b.size < 0 {
		b.size = resp.ContentLength
	}
	return nil
}

// parseContentRange parses "bytes <start>-<end>/<total>". A total of "*" is returned as -1.
func parseContentRange(value string) (start, total int64, ok bool) {
	var end int64
	var size string
	if _, err := fmt.Sscanf(value, "bytes %d-%d/%s", &start, &end, &size); err != nil || start < 0 || end < start {
		return 0, 0, false
	}
	if size == "*" {
		return start, -1, true
	}
	total, err := strconv.ParseInt(size, 10, 64)
	return start, total, err == nil && total > end
}

// Close implements io.Closer. It must not be called concurrently with Read.
func (b *body) Close() error {
	if b.err == nil {
		b.fail(broken(b.src.host.Name(), nil, "read after close"))
	}
	return nil
}
