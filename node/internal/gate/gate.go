// Package gate limits concurrency and gives client requests priority over prefetching.
package gate

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/ringmod/ringmod/internal/cache/call"
)

// ErrNoPrefetchSlots is returned for a prefetch if the limit is too low to ever admit it.
var ErrNoPrefetchSlots = errors.New("too few slots to allow prefetching")

// Gate limits the number of concurrent jobs. Large jobs that clients wait for take at most three
// quarters of the slots, so that they cannot starve small ones.
//
// A prefetch (see call.Options) is admitted only when no client's job is queued. Unless ShortJobs
// is set, prefetches leave a quarter of the slots free. A queued prefetch gets normal priority when
// a client starts waiting for it.
type Gate struct {
	Limit     func() int // returns the number of slots, which may change at any time
	FIFO      bool       // admit large and small jobs in order of arrival, instead of small ones first
	ShortJobs bool       // slots are released so quickly that prefetches need not leave any free

	mu              sync.Mutex
	limit           int // the last result of Limit
	active          int
	large           int // number of active large jobs, excluding prefetches
	largePrefetches int // number of active large prefetches
	waiting         []*job
}

type job struct {
	large, prefetch bool
	admitted        chan struct{} // closed when the job has a slot
}

// Enter waits for a slot; call leave exactly once. The error is ctx.Err() or ErrNoPrefetchSlots.
func (g *Gate) Enter(ctx context.Context, large bool, o call.Options) (leave func(), err error) {
	j := &job{large, o.IsPrefetch(), make(chan struct{})}
	var clientWaiting <-chan struct{}
	if j.prefetch {
		clientWaiting = o.Demand.Done()
	}
	g.update(func() {
		if j.prefetch && g.maxActive(j) < 1 {
			err = ErrNoPrefetchSlots
			return
		}
		g.waiting = append(g.waiting, j)
	})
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

// update calls change with the lock held, and then admits the jobs that fit.
func (g *Gate) update(change func()) {
	limit := g.Limit() // called outside the lock, because it may take a lock of its own
	g.mu.Lock()
	defer g.mu.Unlock()
	g.limit = limit
	change()
	g.admit()
}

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
		} else { // admitted concurrently with the cancellation
			g.add(j, -1)
		}
	})
}

// admit fills the free slots in order of priority. It and the methods it calls require g.mu.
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

func (g *Gate) hasRoom(j *job) bool {
	if j.prefetch && !g.ShortJobs {
		return g.active < g.limit*3/4 && (!j.large || g.large+g.largePrefetches < g.maxActive(j))
	}
	// Large jobs, including prefetches, leave an eighth of the slots for small ones.
	return g.active < g.limit && (!j.large || g.large < g.maxActive(j) && g.large+g.largePrefetches < max(g.limit-max(g.limit/8, 1), 1))
}

// maxActive returns how many jobs of j's size and priority may run concurrently.
func (g *Gate) maxActive(j *job) int {
	switch {
	case !j.prefetch && j.large:
		return max(g.limit*3/4, 1)
	case !j.prefetch || g.ShortJobs:
		return g.limit
	case j.large: // leave one slot for a client's large job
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

// Idle reports whether no job is active or queued.
func (g *Gate) Idle() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.active == 0 && len(g.waiting) == 0
}
