// Package gate limits concurrency and gives client requests priority over prefetching.
package gate

import (
	"context"
	"errors"
	"slices"
	"sync"
)

// ErrNoSpare says that there are too few places to lend one to what no client waits for.
var ErrNoPrefetchSlots = errors.New("too few slots to allow prefetching")

// Gate has places for a number of jobs. Large ones take at most three quarters, so that a small
// one never waits for large ones alone.
//
// What no client waits for (Ahead) gets in only when no client does, and leaves a quarter of the
// places free: a client that comes has one at once. When a client begins to wait for it, it is
// as any other.
type Gate struct {
	Limit     func() int // how many places there are, which may change at any time
	FIFO      bool       // large and small ones come in by their arrival; else small ones first
	ShortJobs bool       // places are given back so soon that none has to be left free

	mu              sync.Mutex
	limit           int // as Limit has said last
	active          int
	large           int // of those that clients waited for
	largePrefetches int // large ones that none did
	waiting         []*job
}

type job struct {
	large, prefetch bool
	admitted        chan struct{} // closed when it is in
}

// Enter waits for a place, which the caller gives back by calling leave once. Errors are those of
// ctx, and ErrNoSpare.
func (g *Gate) Enter(ctx context.Context, large bool) (leave func(), err error) {
	j := &job{large, IsPrefetch(ctx), make(chan struct{})}
	g.update(func() {
		if j.prefetch && g.maxActive(j) < 1 {
			err = ErrNoPrefetchSlots
			return
		}
		g.waiting = append(g.waiting, j)
	})
	clientWaiting := ClientWaiting(ctx)
	for err == nil {
		select {
		case <-j.admitted:
			return func() { g.update(func() { g.add(j, -1) }) }, nil
		case <-clientWaiting:
			clientWaiting = nil
			g.prioritize(j)
		case <-ctx.Done():
			g.cancel(j)
			err = ctx.Err()
		}
	}
	return nil, err
}

// update makes a change, and lets in what there is a place for then.
func (g *Gate) update(change func()) {
	limit := g.Limit() // before the lock: it may have one of its own
	g.mu.Lock()
	defer g.mu.Unlock()
	g.limit = limit
	change()
	g.admit()
}

// raise notes that a client waits for j.
func (g *Gate) prioritize(j *job) {
	g.update(func() {
		if slices.Contains(g.waiting, j) {
			j.prefetch = false
		}
	})
}

func (g *Gate) cancel(j *job) {
	g.update(func() {
		if i := slices.Index(g.waiting, j); i >= 0 {
			g.waiting = slices.Delete(g.waiting, i, i+1)
		} else { // let in at the same time
			g.add(j, -1)
		}
	})
}

// admit lets in what there is a place for. The lock is held, as in what follows.
func (g *Gate) admit() {
	if len(g.waiting) == 0 || g.active >= g.limit {
		return
	}
	if !g.FIFO {
		g.admitIf(func(j *job) bool { return !j.prefetch && !j.large })
	}
	g.admitIf(func(j *job) bool { return !j.prefetch })
	if !slices.ContainsFunc(g.waiting, func(j *job) bool { return !j.prefetch }) {
		g.admitIf(func(*job) bool { return true })
	}
}

func (g *Gate) admitIf(chosen func(*job) bool) {
	g.waiting = slices.DeleteFunc(g.waiting, func(j *job) bool {
		if !chosen(j) || !g.hasRoom(j) {
			return false
		}
		g.add(j, 1)
		close(j.admitted)
		return true
	})
}

// hasRoom reports whether there is a place for j.
func (g *Gate) hasRoom(j *job) bool {
	if j.prefetch && !g.ShortJobs {
		return g.active < g.limit*3/4 && (!j.large || g.large+g.largePrefetches < g.maxActive(j))
	}
	// Of the places that are left beside large ones ahead, one in eight is for small ones.
	return g.active < g.limit && (!j.large || g.large < g.maxActive(j) && g.large+g.largePrefetches < max(g.limit-max(g.limit/8, 1), 1))
}

// room returns how many such jobs may be in at once.
func (g *Gate) maxActive(j *job) int {
	switch {
	case !j.prefetch && j.large:
		return max(g.limit*3/4, 1)
	case !j.prefetch || g.ShortJobs:
		return g.limit
	case j.large: // one less, so that a large one that a client waits for finds a place
		return g.limit*3/4 - 1
	default:
		return g.limit * 3 / 4
	}
}

func (g *Gate) add(j *job, n int) {
	g.active += n
	switch {
	case j.large && j.prefetch:
		g.largePrefetches += n
	case j.large:
		g.large += n
	}
}

// Idle reports whether nothing is in or waits.
func (g *Gate) Idle() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.active == 0 && len(g.waiting) == 0
}
