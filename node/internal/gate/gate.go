// Package gate limits concurrency and gives client requests priority over prefetching.
package gate

import (
	"context"
	"errors"
	"slices"
	"sync"
)

// ErrNoSpare says that there are too few places to lend one to what no client waits for.
var ErrNoSpare = errors.New("too few slots to allow prefetching")

// Gate has places for a number of jobs. Large ones take at most three quarters, so that a small
// one never waits for large ones alone.
//
// What no client waits for (Ahead) gets in only when no client does, and leaves a quarter of the
// places free: a client that comes has one at once. When a client begins to wait for it, it is
// as any other.
type Gate struct {
	Limit  func() int // how many places there are, which may change at any time
	InTurn bool       // large and small ones come in by their arrival; else small ones first
	Brief  bool       // places are given back so soon that none has to be left free

	mu      sync.Mutex
	limit   int // as Limit has said last
	in      int
	large   int // of those that clients waited for
	ahead   int // large ones that none did
	waiting []*job
}

type job struct {
	large, ahead bool
	turn         chan struct{} // closed when it is in
}

// Enter waits for a place, which the caller gives back by calling leave once. Errors are those of
// ctx, and ErrNoSpare.
func (g *Gate) Enter(ctx context.Context, large bool) (leave func(), err error) {
	j := &job{large, IsAhead(ctx), make(chan struct{})}
	g.update(func() {
		if j.ahead && g.room(j) < 1 {
			err = ErrNoSpare
			return
		}
		g.waiting = append(g.waiting, j)
	})
	wanted := Wanted(ctx)
	for err == nil {
		select {
		case <-j.turn:
			return func() { g.update(func() { g.add(j, -1) }) }, nil
		case <-wanted:
			wanted = nil
			g.raise(j)
		case <-ctx.Done():
			g.giveUp(j)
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
func (g *Gate) raise(j *job) {
	g.update(func() {
		if slices.Contains(g.waiting, j) {
			j.ahead = false
		}
	})
}

func (g *Gate) giveUp(j *job) {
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
	if len(g.waiting) == 0 || g.in >= g.limit {
		return
	}
	if !g.InTurn {
		g.admitIf(func(j *job) bool { return !j.ahead && !j.large })
	}
	g.admitIf(func(j *job) bool { return !j.ahead })
	if !slices.ContainsFunc(g.waiting, func(j *job) bool { return !j.ahead }) {
		g.admitIf(func(*job) bool { return true })
	}
}

func (g *Gate) admitIf(chosen func(*job) bool) {
	g.waiting = slices.DeleteFunc(g.waiting, func(j *job) bool {
		if !chosen(j) || !g.hasRoom(j) {
			return false
		}
		g.add(j, 1)
		close(j.turn)
		return true
	})
}

// hasRoom reports whether there is a place for j.
func (g *Gate) hasRoom(j *job) bool {
	if j.ahead && !g.Brief {
		return g.in < g.limit*3/4 && (!j.large || g.large+g.ahead < g.room(j))
	}
	// Of the places that are left beside large ones ahead, one in eight is for small ones.
	return g.in < g.limit && (!j.large || g.large < g.room(j) && g.large+g.ahead < max(g.limit-max(g.limit/8, 1), 1))
}

// room returns how many such jobs may be in at once.
func (g *Gate) room(j *job) int {
	switch {
	case !j.ahead && j.large:
		return max(g.limit*3/4, 1)
	case !j.ahead || g.Brief:
		return g.limit
	case j.large: // one less, so that a large one that a client waits for finds a place
		return g.limit*3/4 - 1
	default:
		return g.limit * 3 / 4
	}
}

func (g *Gate) add(j *job, n int) {
	g.in += n
	switch {
	case j.large && j.ahead:
		g.ahead += n
	case j.large:
		g.large += n
	}
}

// Idle reports whether nothing is in or waits.
func (g *Gate) Idle() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.in == 0 && len(g.waiting) == 0
}
