package fill

import (
	"context"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/node/jobs"
	"github.com/ringmod/ringmod/node/route"
)

// This file decides when a fill holds one of the node's slots: while it searches for a copy or receives
// a zip, but never while its request waits for a coordinator or for upstream.

func (f *operation) acquireSearchSlot(ctx context.Context, t target.Target) error {
	return f.slot.Acquire(ctx, jobs.Search, t.Kind == target.Zip, f.options)
}

// forward requests t from coordinator c. If a large zip arrives while no slot is free, it is requested again
// later, because gRPC would buffer megabytes for each stream that waits. By then c has a copy.
func (f *operation) forward(ctx context.Context, t target.Target, c route.Coordinator, use func(*route.Supply) error) error {
	f.slot.Release()
	obj, err := f.Routes.Request(ctx, t, c, f.options)
	if err != nil {
		return err
	}
	if t.Kind == target.Zip && !f.slot.TryAcquire(ctx, jobs.Forward) {
		isLarge := obj.Size < 0 || obj.Size > wire.MaxInline
		if isLarge {
			_ = obj.Body.Close()
		}
		if err := f.slot.Acquire(ctx, jobs.Forward, false, cacheapi.Options{}); err != nil {
			_ = obj.Body.Close()
			return err
		}
		if isLarge {
			return f.Routes.Forward(ctx, t, c, f.options, use)
		}
	}
	return f.Routes.UseResponse(t, obj, use)
}

// awaitLookupIfBusy lets only a few zips be downloaded during their checksum lookups. The others wait for
// the lookup first, or else a slow database would fill all slots with zips that cannot be verified yet.
func (f *operation) awaitLookupIfBusy(ctx context.Context, t target.Target) (done func()) {
	db := f.database(t)
	switch {
	case db == nil, t.Kind != target.Zip:
	case f.earlyZips.TryAcquire(1):
		return func() { f.earlyZips.Release(1) }
	default:
		_, _ = db.Lookup(ctx, t.Module(), f.options) // f.check reports a failure, unless upstream lacks the zip
	}
	return func() {}
}

// openUpstream requests t from upstream. The caller must close the body.
func (f *operation) openUpstream(ctx context.Context, t target.Target) (*upstream.Response, error) {
	resp, err := f.Routes.Upstream.Fetch(ctx, t, upstream.Validators{}, f.options)
	if err != nil || t.Kind != target.Zip {
		return resp, err
	}
	queuing.From(ctx).Keep()
	// Even a prefetch has normal priority here, because it holds one of the host's slots.
	if err := f.slot.Acquire(ctx, jobs.Upstream, false, cacheapi.Options{Group: resp.Source}); err != nil {
		_ = resp.Body.Close()
		return nil, err
	}
	return resp, nil
}
