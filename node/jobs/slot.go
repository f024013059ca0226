package jobs

import (
	"context"
	"errors"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/work/gate"
)

// Pool is a kind of work for which a fill needs the node's connections, files and buffers. Each has its own
// slots. Otherwise nodes could deadlock, with all their slots taken by fills that wait for each other.
type Pool uint8

// The pools.
const (
	Search   Pool = iota // looking for a copy on other nodes or in the archive, and reading it
	Forward              // receiving a zip from a coordinator
	Upstream             // receiving a zip from upstream
	numPools
)

// Slot is the part of the node's capacity that one fill holds. A fill releases it before it waits for
// upstream or a coordinator, so that a slow source delays no other. It is not safe for concurrent use.
type Slot struct {
	jobs  *Jobs
	leave func() // nil if the slot is not held
}

// NewSlot returns a Slot that is not held.
func (j *Jobs) NewSlot() *Slot { return &Slot{jobs: j} }

// Acquire releases s, and waits for a slot in the given pool. See gate.Gate.Enter for the other parameters.
func (s *Slot) Acquire(ctx context.Context, pool Pool, large bool, o cacheapi.Options) (err error) {
	s.Release()
	s.leave, err = s.jobs.pools[pool].Enter(ctx, large, o)
	if errors.Is(err, gate.ErrNoPrefetchSlots) {
		return &cacheapi.Error{Reason: cacheapi.Busy, Text: err.Error(), Err: err}
	}
	return err
}

// TryAcquire takes a slot in the given pool if s is not held and one is free. It reports whether s is held.
func (s *Slot) TryAcquire(ctx context.Context, pool Pool) bool {
	if s.leave == nil {
		s.leave = s.jobs.pools[pool].TryEnter(ctx, false, cacheapi.Options{})
	}
	return s.leave != nil
}

// Release does nothing if s is not held.
func (s *Slot) Release() {
	if s.leave != nil {
		s.leave()
		s.leave = nil
	}
}
