package wire

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"hash"
	"io"
	"io/fs"
	"sync/atomic"

	"google.golang.org/grpc/mem"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

func newHash() hash.Cloner { return sha256.New().(hash.Cloner) } //nolint:errcheck // all standard library hashes implement hash.Cloner

// Body streams an object from a node. Only one goroutine may read it, but any may close it.
//
// io.EOF means that all bytes were verified and the stream ended normally. Other errors are a
// *cacheapi.Error from the node, a *PeerError, the context's error or fs.ErrClosed, and are permanent.
type Body struct {
	stream *stream
	pool   *Pool
	closed atomic.Bool

	size   int64       // object size; -1 if unknown
	sum    [32]byte    // object digest; zero if unknown
	offset int64       // offset of the next byte to return
	hash   hash.Cloner // hash of the bytes before b.offset; nil if only CRCs are checked

	ready    mem.BufferSlice // received but not yet returned
	skip     int             // bytes of ready[0] already returned
	received int64           // offset of the next byte to receive
	end      error           // returned once b.ready is empty; nil while the stream is open

	h1       string // module hash from the header or, later, the trailer
	verified bool
}

func newBody(s *stream, obj *cacheapi.Object, from Resume, pool *Pool) *Body {
	return &Body{
		stream: s, pool: pool, size: obj.Size, sum: obj.SHA256,
		offset: from.Offset, received: from.Offset, hash: cloneOf(from.hash), h1: obj.H1, verified: obj.Verified,
	}
}

func cloneOf(h hash.Cloner) hash.Cloner {
	if h == nil {
		return nil
	}
	c, err := h.Clone()
	if err != nil { // cloning SHA-256 never fails
		panic(err)
	}
	return c
}

// Resume returns the position from which another stream can continue, even after a failure or
// Close. ok is false if the digest is unknown, as during a fill. Do not call it during a Read.
func (b *Body) Resume() (r Resume, ok bool) {
	return Resume{Offset: b.offset, SHA256: b.sum, hash: cloneOf(b.hash)}, b.sum != [32]byte{}
}

// Prefix returns the length and SHA-256 of the bytes read so far. If Resume is not possible, the
// caller uses them to check that a replacement stream begins with the same bytes. sum is zero if
// only CRCs are checked, in which case Resume always works. Do not call Prefix during a Read.
func (b *Body) Prefix() (n int64, sum [32]byte) {
	if b.hash != nil {
		sum = [32]byte(b.hash.Sum(nil))
	}
	return b.offset, sum
}

// Proof returns the module hash, or "" if the object has none, and whether the node verified it
// against a checksum database. During a fill, both are valid only after Read has returned io.EOF.
func (b *Body) Proof() (h1 string, verified bool) { return b.h1, b.verified }

// Close cancels the stream if it is still open.
func (b *Body) Close() error {
	b.closed.Store(true)
	b.stream.close(errClosed)
	return nil
}

// Read implements io.Reader.
func (b *Body) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	if err := b.fill(); err != nil {
		return 0, err
	}
	n := 0
	for n < len(p) && len(b.ready) > 0 {
		n += b.take(p[n:])
	}
	b.offset += int64(n)
	if b.hash != nil {
		b.hash.Write(p[:n])
	}
	return n, nil
}

// WriteTo implements io.WriterTo. It writes a whole chunk at a time, because gRPC splits chunks
// into 16 KiB frames and one write per frame would cost more than the extra copy.
func (b *Body) WriteTo(w io.Writer) (int64, error) {
	buf := b.pool.Get(ChunkSize)
	defer b.pool.Put(buf)
	return io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{b}, *buf)
}

func (b *Body) take(p []byte) int {
	first := b.ready[0]
	n := copy(p, first.ReadOnlyData()[b.skip:])
	if b.skip += n; b.skip == first.Len() {
		first.Free()
		b.ready, b.skip = b.ready[1:], 0
	}
	return n
}

// fill blocks until bytes are ready or the stream has ended. If the size is known, the last chunk
// is withheld until the trailer is verified, because a client that stops at the declared length
// would miss a later error.
func (b *Body) fill() error {
	if b.closed.Load() {
		return fs.ErrClosed
	}
	for len(b.ready) == 0 {
		if b.end != nil {
			return b.end
		}
		err := b.receive()
		if err == nil && b.received == b.size && len(b.ready) > 0 {
			err = b.finish()
		}
		if err != nil && !errors.Is(err, io.EOF) {
			b.ready.Free()
			b.ready = nil
		}
		b.end = err
		if err != nil {
			b.stream.close(err)
		}
	}
	return nil
}

func (b *Body) receive() error {
	m, err := b.stream.next()
	switch {
	case errors.Is(err, io.EOF):
		return b.stream.protocolError("the stream ended without a trailer")
	case err != nil && errors.Is(err, errClosed):
		return fs.ErrClosed
	case err != nil:
		return err
	case m.header != nil:
		return b.stream.protocolError("duplicate header")
	case m.trailer != nil:
		return b.verify(m)
	case m.chunk != nil:
		return b.accept(m.chunk)
	default:
		return nil // heartbeat
	}
}

// finish reads the messages after the last chunk. It returns io.EOF on success.
func (b *Body) finish() error {
	for {
		if err := b.receive(); err != nil {
			return err
		}
	}
}

func (b *Body) accept(c *inChunk) error {
	if err := b.check(c); err != nil {
		c.data.Free()
		return err
	}
	b.received += int64(c.data.Len())
	b.ready = append(b.ready, c.data...)
	return nil
}

func (b *Body) check(c *inChunk) error {
	switch n := c.data.Len(); {
	case n == 0 || n > ChunkSize:
		return b.stream.protocolError("invalid chunk size %d", n)
	case c.offset != uint64(b.received):
		return b.stream.protocolError("chunk at offset %d, expected %d", c.offset, b.received)
	case b.size >= 0 && int64(n) > b.size-b.received:
		return b.stream.protocolError("received more than %d bytes", b.size)
	case c.crc == nil && b.hash != nil:
		return nil
	case c.crc == nil:
		return b.stream.protocolError("chunk has no CRC")
	}
	var crc uint32
	for _, buf := range c.data {
		crc = crcOf(crc, buf.ReadOnlyData())
	}
	if crc != *c.crc {
		return b.stream.protocolError("CRC mismatch at offset %d", b.received)
	}
	return nil
}

// verify checks the received data against the trailer in m, and checks that the stream then ends.
// It returns io.EOF on success.
func (b *Body) verify(m *message) error {
	t := m.trailer
	if t.GetSize() != uint64(b.received) || (b.size >= 0 && b.received != b.size) {
		return b.stream.protocolError("received %d of %d bytes", b.received, t.GetSize())
	}
	if got := b.digest(); !bytes.Equal(t.GetSha256(), got[:]) || (b.sum != [32]byte{} && b.sum != got) {
		return b.stream.protocolError("SHA-256 mismatch")
	}
	h1 := t.GetH1()
	conflicts := b.h1 != "" && h1 != "" && b.h1 != h1
	if len(h1) > maxH1 || conflicts {
		return b.stream.protocolError("invalid module hash")
	}
	if h1 != "" {
		b.h1, b.verified = h1, t.GetVerified()
	}
	m, err := b.stream.next()
	if err != nil {
		return err
	}
	if m.chunk != nil {
		m.chunk.data.Free()
	}
	return b.stream.protocolError("unexpected message after the trailer")
}

// digest returns the SHA-256 of all bytes received or, if only CRCs are checked, b.sum.
func (b *Body) digest() [32]byte {
	h := cloneOf(b.hash)
	if h == nil {
		return b.sum
	}
	for _, buf := range b.ready {
		h.Write(buf.ReadOnlyData())
	}
	return [32]byte(h.Sum(nil))
}

// inline returns a body for data that was sent in the header. It first verifies the data and checks
// that no other message follows.
func (s *stream) inline(obj *cacheapi.Object, data []byte, from Resume) (io.ReadCloser, error) {
	h := cloneOf(from.hash)
	if h == nil && from.Offset == 0 { // inline data has no CRC, but is cheap to hash
		h = newHash()
	}
	if h != nil {
		h.Write(data)
	} else if len(data) > 0 { // a transfer that resumes at its end has nothing to verify
		return nil, s.protocolError("unexpected inline data in the header")
	}
	switch size := from.Offset + int64(len(data)); {
	case len(data) > MaxInline:
		return nil, s.protocolError("inline data is too large (%d bytes)", len(data))
	case obj.Size != size:
		return nil, s.protocolError("received %d of %d bytes", size, obj.Size)
	case h != nil && obj.SHA256 != [32]byte(h.Sum(nil)):
		return nil, s.protocolError("SHA-256 mismatch")
	}
	switch _, err := s.next(); {
	case err == nil:
		return nil, s.protocolError("unexpected message after an inline object")
	case !errors.Is(err, io.EOF):
		return nil, err
	}
	s.close(nil)
	if from.Offset > 0 {
		return io.NopCloser(bytes.NewReader(data)), nil
	}
	return cacheapi.NewBytesBody(data), nil
}

// Resumable is a body whose transfer another node can continue.
type Resumable interface {
	Resume() (Resume, bool)
	Prefix() (n int64, sum [32]byte)
}

var _ Resumable = (*Body)(nil)

// AdaptResumable reports false for a body that is not a stream from a node.
func AdaptResumable(body io.Reader) (Resumable, bool) {
	r, ok := body.(Resumable)
	return r, ok
}
