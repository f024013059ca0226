package fill

import (
	"context"
	"errors"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/node/route"
)

const maxQueuedPrefetches = 1024

// prefetchState tracks a flight that was created as a prefetch. It is zero for other flights.
type prefetchState struct {
	demand       context.Context    //nolint:containedctx // canceled when a client starts waiting
	signalDemand context.CancelFunc // cancels the demand context
}

// countQueued notes that a prefetch has begun or ceased to be queued.
func (fs *flights) countQueued(queued bool) {
	n := int32(-1)
	if queued {
		n = 1
	}
	fs.queued.Add(n)
	fs.queuedGauge.Add(float64(n))
}

// wasPrefetch reports whether f was created as a prefetch, even if a client has joined since.
func (f *flight) wasPrefetch() bool { return f.demand != nil }

func (f *flight) prioritize() {
	if f.wasPrefetch() {
		f.signalDemand()
	}
}

// needsRetry reports whether req needs a new fill after f failed with err. It does if it came too late to keep f from
// being dropped, or if it is a client's request and f was a prefetch, unless the object is missing upstream or purged.
func (f *flight) needsRetry(req cacheapi.Request, err error) bool {
	if reason := cacheapi.ReasonOf(err); err == nil || reason.Missing() || reason == cacheapi.Purged {
		return false
	}
	return errors.Is(err, queuing.ErrDropped) || (f.wasPrefetch() && !req.IsPrefetch())
}

// prefetchRemotely delegates a prefetch to coordinator c, and waits until t can be copied or a
// client needs t. It does nothing if c is this node or the fill is not a prefetch.
func (f *operation) prefetchRemotely(ctx context.Context, t target.Target, c route.Coordinator) error {
	if c.Self || !f.options.IsPrefetch() {
		return nil
	}
	op := queuing.From(ctx)
	op.BeginWait() // this node has done nothing yet, so the prefetch may be dropped
	defer op.EndWait()
	prefetchCtx, cancel := f.options.UntilClientWaits(ctx)
	defer cancel()
	err := f.remotePrefetches.Acquire(prefetchCtx, 1)
	if err == nil {
		err = f.Routes.Prefetch(prefetchCtx, t, c)
		f.remotePrefetches.Release(1)
	}
	if !f.options.IsPrefetch() {
		return nil
	}
	return err
}
