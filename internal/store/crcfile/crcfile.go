// Package crcfile reads files and checks each chunk against the CRC-32C that was computed when the
// chunk was written. It detects damage by a disk or another process before a byte is used.
package crcfile

import (
	"crypto/sha256"
	"errors"
	"hash/crc32"
	"io"
	"sync"
)

// ChunkSize is the number of bytes that one checksum covers. It is part of the data directory's format.
const ChunkSize = 128 << 10

// The causes of a failed verification.
var (
	ErrSize = errors.New("wrong size")
	ErrSum  = errors.New("wrong checksum")
)

// Table returns the table for CRC-32C.
func Table() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) }

// Checksums describes the expected content of a file, which may still be growing.
type Checksums interface {
	// At returns the file's size and, if off is within it, the CRC-32C of the chunk at off.
	At(off int64) (size int64, sum uint32)
}

// SumAt returns the element of sums that covers off in a file of the given size, or 0 beyond its end.
func SumAt(sums []uint32, size, off int64) uint32 {
	if off >= size {
		return 0
	}
	return sums[off/ChunkSize]
}

// Growing computes the checksums of a file while it is written and read. The zero value is that of
// an empty file.
type Growing struct {
	mu   sync.Mutex
	size int64
	sums []uint32
}

// Add accounts for bytes that have been appended to the file. Calls must not overlap.
func (g *Growing) Add(p []byte) {
	for len(p) > 0 {
		at, sum := int(g.size%ChunkSize), uint32(0)
		if at > 0 {
			sum = g.sums[len(g.sums)-1]
		}
		n := min(len(p), ChunkSize-at)
		sum = crc32.Update(sum, Table(), p[:n])
		p = p[n:]
		g.mu.Lock()
		g.sums = append(g.sums[:g.size/ChunkSize], sum)
		g.size += int64(n)
		g.mu.Unlock()
	}
}

// At implements Checksums.
func (g *Growing) At(off int64) (size int64, sum uint32) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.size, SumAt(g.sums, g.size, off)
}

// Result returns the size and the checksums so far. The next Add may change the last checksum.
func (g *Growing) Result() (size int64, sums []uint32) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.size, g.sums
}

var buffers sync.Pool

// Buffer returns a buffer for one chunk, with arbitrary content.
func Buffer() *[ChunkSize]byte {
	if buf, ok := buffers.Get().(*[ChunkSize]byte); ok {
		return buf
	}
	return new([ChunkSize]byte)
}

// Recycle makes buf available to Buffer.
func Recycle(buf *[ChunkSize]byte) { buffers.Put(buf) }

// Copy is like io.Copy, but always reads a chunk at a time, which a Reader verifies without copying.
func Copy(dst io.Writer, src io.Reader) (int64, error) {
	buf := Buffer()
	defer Recycle(buf)
	return io.CopyBuffer(struct{ io.Writer }{dst}, struct{ io.Reader }{src}, buf[:])
}

// SHA256 returns the digest of everything that r yields.
func SHA256(r io.Reader) ([sha256.Size]byte, error) {
	sum := sha256.New()
	_, err := Copy(sum, r)
	return [sha256.Size]byte(sum.Sum(nil)), err
}
