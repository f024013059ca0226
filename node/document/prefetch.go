package document

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/route"
)

const (
	// claimTime is how long a prefetched response waits for its client. It is stored only when one requests it,
	// because a wrong prediction would otherwise hide a new tag for a minute.
	claimTime = 5 * time.Second
	// Limits of the responses that wait.
	maxUnclaimed, maxUnclaimedSize = 1024, 64 << 10
)

// prefetched is a document, or the error that it is missing.
type prefetched struct {
	doc   document
	err   error
	order uint64 // see flight.order
	from  route.Coordinator
}

// prefetch returns a fresh document for a request that no client is waiting for. It refreshes
// the document at low priority, and has no fallback if the source fails.
func (d *Documents) prefetch(ctx context.Context, req cacheapi.Request) (response, error) {
	t := req.Target
	mayFetch := route.MayFill(req.Mode) && !d.Routes.Isolated()
	if !mayFetch || (d.Routes.Upstream.Offline() && d.Routes.First(req).Self) {
		return response{}, fault.NotPrefetchable(t)
	}
	doc := d.afterEarlyCheck(ctx, req, d.stored(ctx, t)) // or else a check for updates would wait for each repository in turn
	if d.isFresh(t, doc) && !d.Routes.Upstream.Offline() {
		return response{doc, cacheapi.Disk, false}, nil
	}
	if err := d.Jobs.CachedNotFound(t); err != nil {
		return response{}, err
	}
	if p := d.findUnclaimed(t, false); p != nil {
		return response{p.doc, cacheapi.Disk, false}, p.cachedErr()
	}
	if _, backingOff := d.backoffState(t); backingOff || (d.Hangs != nil && d.Hangs.Known(ctx, t)) {
		return response{}, fault.NotPrefetchable(t)
	}
	r, started, err := d.refresh(ctx, req, doc)
	if err != nil {
		return response{}, err
	}
	defer r.op.Join(ctx)()
	select {
	case <-r.done:
	case <-r.abandoned:
		return response{}, fault.NotPrefetchable(t)
	case <-ctx.Done():
		return response{}, ctx.Err()
	}
	source := cacheapi.Inflight
	if started {
		source = r.source
	}
	switch {
	case r.prefetched != nil:
		return response{r.prefetched.doc, source, false}, r.prefetched.err
	case r.err != nil:
		return response{}, fault.Prefetch(r.err)
	case r.stale || r.doc.origin == computed:
		return response{}, fault.NotPrefetchable(t)
	default:
		return response{r.doc, source, false}, nil
	}
}

// cachedErr returns p.err with the least time that it stays fresh.
func (p *prefetched) cachedErr() error {
	if p.err == nil {
		return nil
	}
	e := *cacheapi.Details(p.err)
	e.RetryAfter = max(shortTTL, min(cmp.Or(e.RetryAfter, FreshFor), FreshFor)-claimTime)
	return &e
}

// findUnclaimed returns the prefetched response for t, unless it is outdated. If claim is set, it also removes it.
func (d *Documents) findUnclaimed(t target.Target, claim bool) *prefetched {
	order := d.Jobs.Orders.Latest(t.Path).Number
	d.mu.Lock()
	defer d.mu.Unlock()
	p := d.unclaimed[t.String()]
	if claim {
		delete(d.unclaimed, t.String())
	}
	if p == nil || p.order < order {
		return nil
	}
	if p.err == nil && time.Since(p.doc.Fetched) >= FreshFor {
		return nil
	}
	return p
}

// claimOrFetch is like fetch, but a client's flight uses a prefetched response, and a prefetch does not cache an absence.
func (d *Documents) claimOrFetch(ctx context.Context, t target.Target, old document, r *flight) error {
	p := r.prefetched // if a client has joined just after the response
	if p == nil && !r.options.IsPrefetch() {
		if p = d.findUnclaimed(t, true); p != nil {
			r.source = cacheapi.Disk
		}
	}
	if p != nil {
		if p.err == nil {
			r.doc = d.save(ctx, t, p.doc)
		}
		if !p.from.Self {
			d.claimRemotely(ctx, t, p.from)
		}
		return p.cachedErr()
	}
	err := d.fetch(ctx, t, old, r)
	if r.options.IsPrefetch() && cacheapi.ReasonOf(err).Missing() {
		r.prefetched = &prefetched{err: err, order: r.order, from: r.first}
		return nil
	}
	return err
}

// claimRemotely claims coordinator c's copy of a prefetched response, so that c keeps it for the clients of other nodes.
// It does not wait, because c may be far away. A failure costs only another fetch.
func (d *Documents) claimRemotely(ctx context.Context, t target.Target, c route.Coordinator) {
	_ = d.Jobs.Go(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), claimTime)
		defer cancel()
		_ = d.Routes.Forward(ctx, t, c, cacheapi.Options{}, func(*route.Supply) error { return nil })
	})
}

// setResult makes doc the result of r, and stores it unless r is a prefetch.
func (d *Documents) setResult(ctx context.Context, t target.Target, r *flight, doc document) {
	if r.options.IsPrefetch() && !r.stale {
		r.prefetched = &prefetched{doc: doc, order: r.order, from: r.first}
		return
	}
	r.doc = d.save(ctx, t, doc)
}

// setPriority prepares a new flight for req. The time that a prefetch has run does not count
// against the first client's wait, so that readahead never causes a stale response.
func (r *flight) setPriority(req cacheapi.Request) {
	if !req.IsPrefetch() {
		r.waited, r.demand = r.op.Stopwatch(), func() {}
		return
	}
	demand, signal := context.WithCancel(context.Background())
	r.options = cacheapi.Options{Purpose: req.Purpose, Demand: demand}
	r.demand = sync.OnceFunc(func() {
		r.waited = r.op.Stopwatch()
		signal()
	})
}

// endPrefetch reports whether a client has joined the prefetch r, and needs another attempt because of r's former
// priority. If none has joined, none can from now on, and the response waits for one.
func (d *Documents) endPrefetch(r *flight, err error) (retry bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	p, name := r.prefetched, r.name
	if reason := cacheapi.ReasonOf(err); !r.options.IsPrefetch() {
		limitedByPriority := r.incomplete || reason == cacheapi.Busy || reason == cacheapi.NotCached
		return p != nil || (err != nil && limitedByPriority)
	}
	if d.refreshes[r.key] == r {
		delete(d.refreshes, r.key)
	}
	if p != nil && len(d.unclaimed) < maxUnclaimed && len(p.doc.Body) <= maxUnclaimedSize {
		d.unclaimed[name] = p
		time.AfterFunc(claimTime, func() {
			d.mu.Lock()
			defer d.mu.Unlock()
			if d.unclaimed[name] == p {
				delete(d.unclaimed, name)
			}
		})
	}
	return false
}

// prefetchRemotely delegates a prefetch to coordinator c, until a client joins it. It does nothing for other flights.
func (d *Documents) prefetchRemotely(ctx context.Context, t target.Target, c route.Coordinator, r *flight) error {
	if !r.options.IsPrefetch() {
		return nil
	}
	ctx, cancel := r.options.UntilClientWaits(ctx)
	defer cancel()
	return d.Routes.Forward(ctx, t, c, r.options, func(s *route.Supply) error { return d.receive(ctx, t, s, r) })
}
