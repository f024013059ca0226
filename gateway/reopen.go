package gateway

import (
	"context"
	"errors"
	"io"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store/crcfile"
)

// get calls Cache.Get. It wraps a body from the store so that reads can recover from corruption.
func (g *Gateway) get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	obj, err := g.cfg.Cache.Get(ctx, req)
	if err != nil {
		return nil, err
	}
	body, seekable := cacheapi.Seekable(obj.Body)
	_, buffered := cacheapi.Buffered(obj.Body) // a body with WriteTo is in memory or in a spool, not in the store
	fromStore := seekable && !buffered
	fixedContent := req.Target.Kind.Immutable() && obj.SHA256 != [32]byte{}
	if !fromStore || !fixedContent {
		return obj, nil
	}
	return g.reopening(ctx, req, obj, body), nil
}

// reopening returns a copy of obj that reads body through a reopeningBody. It is separate from get,
// so that req moves to the heap only if it is needed.
func (g *Gateway) reopening(ctx context.Context, req cacheapi.Request, obj *cacheapi.Object, body io.ReadSeekCloser) *cacheapi.Object {
	wrapped := *obj
	wrapped.Body = &reopeningBody{ReadSeekCloser: body, digest: obj.SHA256, reopen: func() (*cacheapi.Object, error) {
		req.Whole = true
		return g.cfg.Cache.Get(ctx, req)
	}}
	return &wrapped
}

// reopeningBody reads a complete object. After the first cacheapi.ErrCorrupt, it requests the object
// again and continues at the same offset, provided that the digest is the same.
type reopeningBody struct {
	io.ReadSeekCloser

	digest [32]byte
	reopen func() (*cacheapi.Object, error) // nil once used
}

func (b *reopeningBody) Read(p []byte) (int, error) {
	n, err := b.ReadSeekCloser.Read(p)
	if b.reopen == nil || !errors.Is(err, cacheapi.ErrCorrupt) {
		return n, err
	}
	if replaceErr := b.replace(); replaceErr != nil {
		return n, &cacheapi.Error{Reason: cacheapi.Internal, Text: "the cached copy is corrupt and could not be replaced", Err: errors.Join(err, replaceErr)}
	}
	if n > 0 {
		return n, nil
	}
	return b.Read(p)
}

func (b *reopeningBody) replace() error {
	reopen := b.reopen
	b.reopen = nil
	offset, err := b.Seek(0, io.SeekCurrent)
	if err != nil {
		return err
	}
	obj, err := reopen()
	if err != nil {
		return err
	}
	body, seekable := cacheapi.Seekable(obj.Body)
	if !seekable || obj.SHA256 != b.digest {
		return errors.Join(errDigest, obj.Body.Close())
	}
	if _, err := body.Seek(offset, io.SeekStart); err != nil {
		return errors.Join(err, body.Close())
	}
	_ = b.Close()
	b.ReadSeekCloser = body
	return nil
}

// WriteTo implements io.WriterTo.
func (b *reopeningBody) WriteTo(w io.Writer) (int64, error) { return crcfile.Copy(w, b) }
