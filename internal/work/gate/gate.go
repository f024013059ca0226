// Package gate shares a limited number of slots fairly among clients.
//
// A free slot goes to the client that is using the fewest, and equal clients take turns. Large and small jobs take
// separate turns, so that a client's zip does not wait behind its own lists. Checksum tiles go ahead of a client's
// other jobs, because many clients may need the same tile. A prefetch starts only if no client can use the slot.
//
// One round of 200 clients' zips takes many seconds, and a developer would wait for one at each step. So before each
// turn, the client that has requested the fewest jobs since the queue was last empty may go ahead. Only one may, so each
// of the others still gets at least half of its turns.
//
// Under Limits.Wide, a crowd fills the slots for large jobs within a moment, and on a slow link none is released for many
// seconds. So the counts outlast an empty queue, and a client that has requested little may use half of the other slots.
//
// With four or more slots, busy clients leave a sixteenth of them, and at least one, for newcomers. With 32 slots, a bot
// stops at 30, and a developer's job starts immediately. A client's large jobs do not keep its small ones from these slots.
//
// Each client has its own queue. Hashing clients to a fixed number of queues, as Kubernetes' API Priority and
// Fairness does, is unnecessary, because the limit on unfinished fetches already bounds them. The cost of a job is
// not estimated, because a zip's size is unknown until it arrives. A node cannot borrow another's slots: that
// would need leases that survive network partitions, and hashing already spreads a large burst over all nodes.
package gate

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

// ErrNoPrefetchSlots is returned for a prefetch if the limit is too low to ever admit it.
var ErrNoPrefetchSlots = errors.New("too few slots to allow prefetching")

// Gate limits the number of concurrent jobs. A free slot goes to the client that holds the fewest.
//
// A prefetch is admitted only if no client's job can use the slot. It gets normal priority when a
// client starts waiting for it.
type Gate struct {
	Limits func() Limits // the result may change at any time

	mu        sync.Mutex
	scheduler scheduler
}

// Fixed returns a Gate whose limits never change.
func Fixed(limits Limits) *Gate { return &Gate{Limits: func() Limits { return limits }} }

func newJob(ctx context.Context, large bool, o cacheapi.Options) *job {
	return &job{
		flowKey: flowKey{queuing.From(ctx).Client(), large, o.IsPrefetch()}, group: o.Group, urgent: o.Urgent,
		arrived: time.Now(), admitted: make(chan struct{}),
	}
}

// Enter waits for a slot; call leave exactly once. Meanwhile, the operation of ctx counts as queued,
// unless the jobs are short. The error is ctx.Err() or ErrNoPrefetchSlots.
func (g *Gate) Enter(ctx context.Context, large bool, o cacheapi.Options) (leave func(), err error) {
	j := newJob(ctx, large, o)
	var clientWaiting <-chan struct{}
	if j.prefetch {
		if g.Limits().prefetches(large) < 1 {
			return nil, ErrNoPrefetchSlots
		}
		clientWaiting = o.Demand.Done()
	}
	leave = g.add(j)
	if work.IsClosed(j.admitted) {
		return leave, nil
	}
	if op := queuing.From(ctx); !g.Limits().ShortJobs {
		op.BeginWait()
		defer op.EndWait()
	}
	for {
		select {
		case <-j.admitted:
			return leave, nil
		case <-clientWaiting:
			clientWaiting = nil
			g.prioritize(j)
		case <-ctx.Done():
			leave()
			return nil, ctx.Err()
		}
	}
}

// TryEnter is like Enter, but returns nil instead of waiting.
func (g *Gate) TryEnter(ctx context.Context, large bool, o cacheapi.Options) (leave func()) {
	j := newJob(ctx, large, o)
	if leave = g.add(j); !work.IsClosed(j.admitted) {
		leave()
		return nil
	}
	return leave
}

// Occupy counts a client's job that is already running, even if that exceeds the limits. Call leave exactly once.
func (g *Gate) Occupy(client queuing.Client, large bool, group string) (leave func()) {
	j := &job{flowKey: flowKey{client: client, large: large}, group: group}
	g.update(func(s *scheduler) { s.count(s.flowOf(j), j, 1) })
	return func() { g.update(func(s *scheduler) { s.remove(j) }) }
}

func (g *Gate) add(j *job) (remove func()) {
	g.update(func(s *scheduler) { s.add(j) })
	return func() { g.update(func(s *scheduler) { s.remove(j) }) }
}

func (g *Gate) prioritize(j *job) {
	g.update(func(s *scheduler) {
		if j.place != nil {
			s.remove(j)
			j.prefetch, j.arrived = false, time.Now()
			s.add(j)
		}
	})
}

// update calls change with the lock held, and then admits the jobs that fit.
func (g *Gate) update(change func(*scheduler)) {
	limits := g.Limits() // called outside the lock, because it may take a lock of its own
	g.mu.Lock()
	defer g.mu.Unlock()
	g.scheduler.Limits = limits
	change(&g.scheduler)
	for j := g.scheduler.next(); j != nil; j = g.scheduler.next() {
		close(j.admitted)
	}
}

// Load describes the jobs of a Gate.
type Load struct {
	Active int
	Queued int // excluding prefetches
	// The longest waits of the queued jobs: for a free slot, and for other jobs of their own group.
	LongestWait, LongestGroupWait time.Duration
}

// Load returns the current load.
func (g *Gate) Load() Load {
	g.mu.Lock()
	defer g.mu.Unlock()
	load, now := Load{Active: g.scheduler.active}, time.Now()
	for j := range g.scheduler.queued {
		if j.prefetch {
			continue
		}
		load.Queued++
		if g.scheduler.isGroupFull(j.group) {
			load.LongestGroupWait = max(load.LongestGroupWait, now.Sub(j.arrived))
		} else {
			load.LongestWait = max(load.LongestWait, now.Sub(j.arrived))
		}
	}
	return load
}

// Idle reports whether no job is active or queued.
func (g *Gate) Idle() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.scheduler.flows) == 0
}
