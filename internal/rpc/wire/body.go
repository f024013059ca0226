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

	"github.com/ringmod/ringmod/internal/cache"
)

func newHash() hash.Cloner { return sha256.New().(hash.Cloner) } //nolint:errcheck // all hashes of the standard library are

// Body is an object as it arrives. It is an io.Reader and an io.WriterTo; one
// goroutine reads it, any may close it.
//
// Its end, io.EOF, means that every byte is right and the node has said so. Any
// other error is a *cache.Error that the node sent, a *PeerError, the context's
// error or fs.ErrClosed, and stays.
type Body struct {
	stream *stream
	pool   *Pool
	closed atomic.Bool

	size   int64       // of the object, -1 while unknown
	sum    [32]byte    // of the object, zero while unknown
	offset int64       // the next byte to hand out
	hash   hash.Cloner // of the bytes before offset; nil = CRCs are enough

	ready    mem.BufferSlice // received, not handed out
	skip     int             // bytes of ready[0] that are handed out
	received int64           // the next byte to receive
	end      error           // what follows ready; nil while the stream goes on

	h1       string // of the header, then of the trailer
	verified bool
}

func newBody(s *stream, obj *cache.Object, from Resume, pool *Pool) *Body {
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
	if err != nil { // cannot be for SHA-256
		panic(err)
	}
	return c
}

// Resume tells where another stream can go on, whatever has become of this one.
// ok is false when the digest of the object is not known, as during a fill. It
// must not be called while the body is being read.
func (b *Body) Resume() (r Resume, ok bool) {
	return Resume{Offset: b.offset, SHA256: b.sum, hash: cloneOf(b.hash)}, b.sum != [32]byte{}
}

// Prefix returns how many bytes have been handed out, from the object's first on,
// and their SHA-256: what a second stream has to match where no digest is known.
// The sum is zero where the bytes are not hashed, which is only where Resume is
// ok. It must not be called while the body is being read.
func (b *Body) Prefix() (n int64, sum [32]byte) {
	if b.hash != nil {
		sum = [32]byte(b.hash.Sum(nil))
	}
	return b.offset, sum
}

// Proof returns the module hash, "" where the object has none, and whether a
// checksum database has confirmed it, as the node says. Of a fill both are known
// once Read has returned io.EOF.
func (b *Body) Proof() (h1 string, verified bool) { return b.h1, b.verified }

// Close ends the stream if it has not ended.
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

// WriteTo implements io.WriterTo. It writes a chunk at a time: gRPC cuts chunks
// into frames of 16 KiB, and a write for each would cost more than a copy.
func (b *Body) WriteTo(w io.Writer) (int64, error) {
	buf := b.pool.Get(ChunkSize)
	defer b.pool.Put(buf)
	return io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{b}, *buf)
}

// take moves bytes from ready to p.
func (b *Body) take(p []byte) int {
	first := b.ready[0]
	n := copy(p, first.ReadOnlyData()[b.skip:])
	if b.skip += n; b.skip == first.Len() {
		first.Free()
		b.ready, b.skip = b.ready[1:], 0
	}
	return n
}

// fill waits until there are bytes to hand out. The chunk that completes an
// object of known size waits for the trailer: a client that counts bytes would
// not notice what comes behind its last.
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
		if b.end = err; err != nil {
			b.stream.close(err)
		}
	}
	return nil
}

// receive takes one message.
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
		return nil // a sign of life
	}
}

// finish receives what follows the last byte. It returns io.EOF when all is
// right.
func (b *Body) finish() error {
	for {
		if err := b.receive(); err != nil {
			return err
		}
	}
}

// accept checks a chunk and makes it ready.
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

// verify compares the trailer with what came, and the end of the stream with a
// good end, which is io.EOF.
func (b *Body) verify(m *message) error {
	t := m.trailer
	if t.GetSize() != uint64(b.received) || (b.size >= 0 && b.received != b.size) {
		return b.stream.protocolError("received %d of %d bytes", b.received, t.GetSize())
	}
	if got := b.digest(); !bytes.Equal(t.GetSha256(), got[:]) || (b.sum != [32]byte{} && b.sum != got) {
		return b.stream.protocolError("SHA-256 mismatch")
	}
	if h1 := t.GetH1(); len(h1) > maxH1 || (b.h1 != "" && h1 != "" && b.h1 != h1) {
		return b.stream.protocolError("invalid module hash")
	} else if h1 != "" {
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

// digest returns that of all bytes received, or what the header says of them
// where CRCs are enough.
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

// inlineBody is an object that came with the header; it can seek.
type inlineBody struct{ *bytes.Reader }

func (inlineBody) Close() error { return nil }

// inline checks an object that came with the header, and the end of the stream.
func (s *stream) inline(obj *cache.Object, data []byte, from Resume) (io.ReadCloser, error) {
	h := cloneOf(from.hash)
	if h == nil && from.Offset == 0 { // small enough, and without a CRC
		h = newHash()
	}
	if h == nil {
		return nil, s.protocolError("unexpected inline data in the header")
	}
	h.Write(data)
	switch size := from.Offset + int64(len(data)); {
	case len(data) > MaxInline:
		return nil, s.protocolError("inline data is too large (%d bytes)", len(data))
	case obj.Size != size:
		return nil, s.protocolError("received %d of %d bytes", size, obj.Size)
	case obj.SHA256 != [32]byte(h.Sum(nil)):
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
	return inlineBody{bytes.NewReader(data)}, nil
}
