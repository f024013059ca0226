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
const maxQueuedPrefetches = 1024

// ahead is the part of a flight that began before any client wanted its object; zero for others.
type prefetchState struct {
	demand       context.Context    //nolint:containedctx // ends when a client waits for it
	signalDemand context.CancelFunc // ends wanted
	dequeue      func()             // takes it out of the queue
	dequeued     atomic.Bool
}

// beAhead makes f, which has not begun, a fill that no client waits for.
func (fs *flights) markPrefetch(f *flight) {
	f.demand, f.signalDemand = context.WithCancel(context.Background())
	f.ctx = gate.WithPrefetch(f.ctx, f.demand)
	fs.addQueued(1)
	f.dequeue = sync.OnceFunc(func() {
		f.dequeued.Store(true)
		fs.addQueued(-1)
	})
}

func (fs *flights) addQueued(n int32) {
	fs.queued.Add(n)
	fs.queuedGauge.Add(float64(n))
}

// isAhead reports whether f began before any client wanted its object.
func (f *flight) wasPrefetch() bool { return f.demand != nil }

// isQueued reports whether f has not begun and no client waits for it: it ends with the
// last request that waits.
func (f *flight) isQueued() bool {
	return f.wasPrefetch() && f.demand.Err() == nil && !f.dequeued.Load()
}

// beWanted notes that a client waits for f.
func (f *flight) prioritize() {
	if f.wasPrefetch() {
		f.signalDemand()
	}
}

// spoils reports whether err is that of a fill that began ahead, and no answer to a client
// that has joined it, which has a right to a fill of its own.
func (f *flight) needsRetry(req cache.Request, err error) bool {
	return err != nil && f.wasPrefetch() && !req.Ahead && !cache.ReasonOf(err).Missing() && cache.ReasonOf(err) != cache.Purged
}

// refused returns what a request is told whose fill, which no client waited for, ended with err.
func prefetchError(err error) error {
	if _, ok := errors.AsType[*cache.Error](err); ok {
		return err
	}
	return &cache.Error{Reason: cache.Busy, Text: "the prefetch was abandoned", Err: err}
}

// prefetchRemotely leaves a prefetch to its coordinator, if that is another node. It returns nil when
// the coordinator has t, or when a client begins to wait.
func (f *Fills) prefetchRemotely(ctx context.Context, t target.Target, c route.Coordinator) error {
	if c.Self || !gate.IsPrefetch(ctx) {
		return nil
	}
	prefetchCtx, cancel := gate.UntilClientWaits(ctx)
	defer cancel()
	err := f.remotePrefetches.Acquire(prefetchCtx, 1)
	if err == nil {
		err = f.Routes.Prefetch(prefetchCtx, t, c)
		f.remotePrefetches.Release(1)
	}
	if !gate.IsPrefetch(ctx) {
		return nil
	}
	return err
}
