package wire

import (
	"math/bits"
	"sync"

	"google.golang.org/grpc/mem"
)

// Pool is a mem.BufferPool that, unlike gRPC's, does not spend time zeroing buffers. It pools sizes
// that are powers of two from 4 KiB to ChunkSize. The zero value is ready to use.
type Pool struct {
	tiers [maxTier - minTier + 1]sync.Pool
}

const (
	minTier = 12 // log2 of 4 KiB
	maxTier = 18 // log2 of ChunkSize
)

var _ mem.BufferPool = (*Pool)(nil)

// Get returns a buffer of the given length with arbitrary content.
func (p *Pool) Get(length int) *[]byte {
	tier := max(bits.Len(uint(max(length, 1)-1)), minTier)
	if tier > maxTier {
		buf := make([]byte, length)
		return &buf
	}
	if buf, ok := p.tiers[tier-minTier].Get().(*[]byte); ok {
		*buf = (*buf)[:length]
		return buf
	}
	buf := make([]byte, length, 1<<tier)
	return &buf
}

// Put returns buf to the pool, unless its capacity is not one of the pooled sizes.
func (p *Pool) Put(buf *[]byte) {
	tier := bits.Len(uint(cap(*buf))) - 1
	if tier < minTier || tier > maxTier || cap(*buf) != 1<<tier {
		return
	}
	p.tiers[tier-minTier].Put(buf)
}
