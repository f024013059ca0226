package cluster

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"sync"

	"github.com/ringmod/ringmod/gateway/spool"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/work"
)

// maxTakeovers limits the attempts to resume a download that keeps failing at the same offset.
const maxTakeovers = 4

var errPrefix = errors.New("cannot resume: another node's content differs from the bytes already sent")

// body streams an object. If the object is immutable and the source node fails, the stream resumes
// on another node. Only one goroutine may read a body, but any may close it.
type body struct {
	c    *Cluster
	ctx  context.Context //nolint:containedctx // the caller's context, which applies to the whole body
	q    query
	size int64 // -1 if unknown

	offset      int64 // offset of the next byte to return
	retryOffset int64 // offset of the most recent attempt to resume
	attempts    int   // attempts to resume at retryOffset

	mu     sync.Mutex
	src    reply
	closed bool
}

// object converts r to the result of Get. If the body is streamed, it is wrapped so that it can
// resume on another node and is aborted when ctx ends.
func (c *Cluster) object(ctx context.Context, q query, r reply) *cacheapi.Object {
	obj := *r.Object
	fromFill := obj.Source == cacheapi.Inflight || obj.Source == cacheapi.Upstream || obj.Source == cacheapi.Archive
	if r.node.far && !fromFill {
		obj.Source = cacheapi.Region
	}
	if content, seekable := cacheapi.Seekable(r.Body); seekable && obj.Size <= cacheapi.MaxText {
		obj.Body = &spool.MemoryBody{ReadSeeker: content, Done: r.close}
		return &obj
	}
	b := c.body(ctx, q, obj.Size)
	b.src = r
	obj.Body = b
	if q.req.Whole && obj.Size >= 0 && obj.SHA256 != [32]byte{} {
		obj.Body = &seekBody{b: b, digest: obj.SHA256}
	}
	return &obj
}

func (c *Cluster) body(ctx context.Context, q query, size int64) *body {
	return &body{c: c, ctx: ctx, q: query{req: q.req, slow: q.slow}, size: size, retryOffset: -1}
}

// openAt returns the remainder of an object from the given position. Canceling ctx aborts it.
func (c *Cluster) openAt(ctx context.Context, q query, size int64, at spool.Position) (io.ReadCloser, error) {
	b := c.body(ctx, q, size)
	b.offset = at.Offset
	q.resume, q.fill = at.Resume, at.Resume == nil
	if _, err := b.takeover(at, q); err != nil {
		return nil, err
	}
	return b, nil
}

// Read implements io.Reader. A switch to another node is invisible to the caller.
func (b *body) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	for {
		src, err := b.source()
		if err != nil {
			return 0, err
		}
		n, err := src.Body.Read(p)
		b.offset += int64(n)
		switch {
		case n > 0:
			return n, nil
		case err == nil:
		case errors.Is(err, io.EOF) && b.size >= 0 && b.offset != b.size:
			return 0, cacheapi.ErrLength
		case errors.Is(err, io.EOF):
			return 0, io.EOF
		default:
			if err := b.resume(src, err); err != nil {
				return 0, err
			}
		}
	}
}

// copySize is the buffer size of WriteTo. Half of wire.ChunkSize is as fast as the full size, and
// uses less memory when many zips are streamed concurrently.
const copySize = wire.ChunkSize / 2

// WriteTo implements io.WriterTo.
func (b *body) WriteTo(w io.Writer) (int64, error) {
	buf := b.c.cfg.Pool.Get(copySize)
	defer b.c.cfg.Pool.Put(buf)
	return io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{b}, *buf)
}

// Close cancels the rest of the transfer.
func (b *body) Close() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.closed && b.src.Object != nil {
		b.src.close()
	}
	b.closed = true
	return nil
}

func (b *body) source() (reply, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return reply{}, fs.ErrClosed
	}
	return b.src, nil
}

func (b *body) swap(r reply) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		r.close()
		return fs.ErrClosed
	}
	if b.src.Object != nil {
		b.src.close()
	}
	b.src = r
	return nil
}

// resume switches to another node after src has failed with cause. If it cannot, it returns the
// error that Read should report.
func (b *body) resume(src reply, cause error) error {
	at, ok := positionOf(src)
	if !ok || !b.q.req.Target.Kind.Immutable() {
		return asError(cause)
	}
	var to string
	var err error
	switch {
	case canResume(cause, at.Resume != nil):
		to, err = b.retryTakeover(at, src.node.id, cause)
		noNodeAvailable := err != nil && (cacheapi.ReasonOf(err) == cacheapi.Busy || canResume(err, true))
		canStartOver := at.Resume != nil && at.Offset == 0
		if noNodeAvailable && canStartOver {
			if r, fetchErr := b.c.fetchExact(b.ctx, b.q, at.Resume.SHA256); fetchErr == nil {
				to = "upstream"
				err = b.swap(r)
			}
		}
	case at.Resume == nil && isFillFailure(cause):
		to, err = b.takeover(at, query{req: b.q.req, avoid: src.node.id, copiesOnly: true})
	default:
		return asError(cause)
	}
	b.c.metrics.resumed(err)
	log := b.c.log.With("from", src.node.id, "offset", b.offset, "key", b.q.req.Target.String())
	if err == nil {
		log.Info("download resumed from another node", "to", to, "err", cause)
		return nil
	}
	log.Warn("failed to resume download", "cause", cause.Error(), "err", err)
	if isContextError(err) {
		return err
	}
	return asError(cause)
}

// retryTakeover tries to resume on other nodes first, then on the failed node (from). The object is
// known to exist, so a "not found" is retried with Refresh set, which bypasses cached 404s.
func (b *body) retryTakeover(at spool.Position, from string, cause error) (to string, err error) {
	if b.retryOffset != b.offset {
		b.retryOffset, b.attempts = b.offset, 0
	}
	for err = cause; err != nil && b.attempts < maxTakeovers && canResume(err, at.Resume != nil); {
		if b.attempts++; b.attempts > 1 && work.Sleep(b.ctx, retryBackoff.Delay(0)) != nil {
			break
		}
		q := query{req: b.q.req, avoid: from, resume: at.Resume, fill: at.Resume == nil}
		if to, err = b.takeover(at, q); cacheapi.ReasonOf(err).Missing() {
			q.req.Refresh = refresh.Number()
			to, err = b.takeover(at, q)
		}
	}
	return to, err
}

func positionOf(src reply) (spool.Position, bool) {
	from, ok := wire.AdaptResumable(src.Body)
	if !ok {
		return spool.Position{}, false
	}
	if r, known := from.Resume(); known {
		return spool.Position{Offset: r.Offset, Resume: &r}, true
	}
	n, sum := from.Prefix()
	return spool.Position{Offset: n, Sum: sum}, true
}

// takeover requests the object with q and makes the reply b's new source, starting at the given
// position. It returns the ID of the node that replied.
func (b *body) takeover(at spool.Position, q query) (string, error) {
	q.slow = b.q.slow
	r, err := b.c.find(b.ctx, q)
	if err != nil {
		return "", err
	}
	if b.size >= 0 && r.Size >= 0 && r.Size != b.size {
		err = errPrefix
	} else if at.Resume == nil {
		err = skip(r.Body, at)
	}
	if err != nil {
		r.close()
		return "", err
	}
	return r.node.id, b.swap(r)
}

// skip discards the next at.Offset bytes from the reader and checks that they hash to at.Sum.
func skip(from io.Reader, at spool.Position) error {
	sum := sha256.New()
	switch _, err := io.CopyN(sum, from, at.Offset); {
	case errors.Is(err, io.EOF):
		return errPrefix
	case err != nil:
		return err
	case at.Offset > 0 && [32]byte(sum.Sum(nil)) != at.Sum:
		return errPrefix
	}
	return nil
}

// seekBody gives random access to an object of known size and digest. Seek itself does no I/O.
type seekBody struct {
	b      *body
	digest [32]byte
	next   int64 // offset of the next Read
}

// Read implements io.Reader.
func (s *seekBody) Read(p []byte) (int, error) {
	if s.next >= s.b.size {
		return 0, io.EOF
	}
	if s.next != s.b.offset {
		src, err := s.b.source()
		if err != nil {
			return 0, err
		}
		at := spool.Position{Offset: s.next, Resume: &wire.Resume{Offset: s.next, SHA256: s.digest}}
		if _, err := s.b.takeover(at, query{req: s.b.q.req, resume: at.Resume, assumeUsable: src.node.id}); err != nil {
			return 0, err
		}
		s.b.offset = s.next
	}
	n, err := s.b.Read(p)
	s.next += int64(n)
	return n, err
}

// Close cancels the rest of the transfer.
func (s *seekBody) Close() error { return s.b.Close() }

// Seek implements io.Seeker.
func (s *seekBody) Seek(offset int64, whence int) (int64, error) {
	switch whence {
	case io.SeekCurrent:
		offset += s.next
	case io.SeekEnd:
		offset += s.b.size
	}
	if offset < 0 {
		return s.next, fs.ErrInvalid
	}
	s.next = offset
	return offset, nil
}
