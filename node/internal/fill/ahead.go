package fill

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/internal/gate"
	"github.com/ringmod/ringmod/node/internal/route"
)

// maxAhead is how many fills may wait for their turn that no client waits for.
const maxAhead = 1024

// ahead is the part of a flight that began before any client wanted its object; zero for others.
type ahead struct {
	wanted context.Context    //nolint:containedctx // ends when a client waits for it
	want   context.CancelFunc // ends wanted
	begin  func()             // takes it out of the queue
	runs   atomic.Bool
}

// beAhead makes f, which has not begun, a fill that no client waits for.
func (fs *flights) beAhead(f *flight) {
	f.wanted, f.want = context.WithCancel(context.Background())
	f.ctx = gate.Ahead(f.ctx, f.wanted)
	fs.queue(1)
	f.begin = sync.OnceFunc(func() {
		f.runs.Store(true)
		fs.queue(-1)
	})
}

func (fs *flights) queue(n int32) {
	fs.queued.Add(n)
	fs.waiting.Add(float64(n))
}

// isAhead reports whether f began before any client wanted its object.
func (f *flight) isAhead() bool { return f.wanted != nil }

// isQueued reports whether f has not begun and no client waits for it: it ends with the
// last request that waits.
func (f *flight) isQueued() bool {
	return f.isAhead() && f.wanted.Err() == nil && !f.runs.Load()
}

// beWanted notes that a client waits for f.
func (f *flight) beWanted() {
	if f.isAhead() {
		f.want()
	}
}

// spoils reports whether err is that of a fill that began ahead, and no answer to a client
// that has joined it, which has a right to a fill of its own.
func (f *flight) spoils(req cache.Request, err error) bool {
	return err != nil && f.isAhead() && !req.Ahead && !cache.ReasonOf(err).Missing() && cache.ReasonOf(err) != cache.Purged
}

// refused returns what a request is told whose fill, which no client waited for, ended with err.
func refused(err error) error {
	if _, said := errors.AsType[*cache.Error](err); said {
		return err
	}
	return &cache.Error{Reason: cache.Busy, Text: "the prefetch was abandoned", Err: err}
}

// prefetchRemotely leaves a prefetch to its coordinator, if that is another node. It returns nil when
// the coordinator has t, or when a client begins to wait.
func (f *Fills) prefetchRemotely(ctx context.Context, t target.Target, c route.Coordinator) error {
	if c.Self || !gate.IsAhead(ctx) {
		return nil
	}
	waiting, end := gate.UntilWanted(ctx)
	defer end()
	err := f.remotePrefetches.Acquire(waiting, 1)
	if err == nil {
		err = f.Routes.Prefetch(waiting, t, c)
		f.remotePrefetches.Release(1)
	}
	if !gate.IsAhead(ctx) {
		return nil
	}
	return err
}
