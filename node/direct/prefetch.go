package direct

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

// maxPrefetches is three quarters of the concurrent requests that a code host gets.
const maxPrefetches = 12

// admitPrefetch waits until few prefetches are running, or until a client needs the result. The request then has normal
// priority, because clients may share its listing or clone. Private modules have their own slots, so that they do not
// queue behind path lookups for public packages.
func (d *Direct) admitPrefetch(ctx context.Context, path string, o cacheapi.Options) (leave func(), err error) {
	if !o.IsPrefetch() {
		return func() {}, nil
	}
	queuing.From(ctx).MarkPrefetch(o.IsPrefetch)
	slots := d.publicPrefetches
	if d.accessFor(path).private {
		slots = d.privatePrefetches
	}
	select {
	case <-o.Demand.Done():
		return func() {}, nil
	case <-ctx.Done():
		return nil, &cacheapi.Error{Reason: cacheapi.Busy, Source: source, Text: "too many prefetches", Err: ctx.Err()}
	case slots <- struct{}{}:
	}
	if r, loc := d.knownLocation(ctx, path); loc.URL != "" && !r.isRefused(ctx, loc) { // the host must have room for a prefetch too
		leaveHost, err := d.cfg.Hosts.Host(loc.hostname(), hostlimit.Repository).Enter(ctx, false, time.Now(), queueOptions(o, r.entry, loc.URL))
		if err != nil {
			<-slots
			return nil, &cacheapi.Error{Reason: cacheapi.Busy, Source: source, Text: "the host accepts no prefetches", Err: err}
		}
		leaveHost()
	}
	return func() { <-slots }, nil
}
