package document

import (
	"context"
	"io"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/internal/fault"
	"github.com/ringmod/ringmod/node/internal/jobs"
	"github.com/ringmod/ringmod/node/internal/route"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/node/upstream"
	"github.com/ringmod/ringmod/node/verify"
)

const (
	refreshTimeout = 150 * time.Second // the slowest upstreams take a minute to begin an answer, a first clone two
	failureBackoff = 5 * time.Second   // between refreshes while upstream fails and there is something stale
)

// How long a client that could have something old waits for something newer, counted from when
// that was asked for: what is a little too old is better than a build that hangs on a slow
// upstream, and worse than a tag that a developer waits for.
const (
	recentWait    = 3 * time.Second
	oldWait       = 10 * time.Second       // beyond FreshFor+staleWhile
	publishedWait = 300 * time.Millisecond // where the newest version was published to the archive
)

type key struct {
	name   string
	direct bool
}

// conversation is one about a mutable target, with upstream or with the
// coordinators on its route, shared by all that wait for it.
type flight struct {
	key

	forwards bool // a request that may be forwarded has joined; guarded by Documents.mu, like key

	first     route.Coordinator // the coordinator to try first
	order     uint64            // of the latest order to refresh the module when it began
	began     time.Time         // before any node was asked
	done      chan struct{}     // closed at the end
	abandoned chan struct{}     // closed when the disk is, for which it may wait

	// What it has brought, to be read when done is closed.
	doc    store.Document // without Fetched where a node has made it from what it holds
	stale  bool           // no node could get a newer one
	source cache.Source
	err    error
}

// refresh joins the running refresh for req or starts one. As with fills, a request from another node
// joins only one that asks upstream. One that began before the latest refresh order is not joined.
func (d *Documents) refresh(ctx context.Context, req cache.Request, old store.Document) (r *flight, started bool, err error) {
	t, first := req.Target, d.Routes.First(req)
	d.mu.Lock()
	defer d.mu.Unlock()
	order := d.Jobs.Orders.Latest(t.Path).Number
	for _, direct := range []bool{true, false} {
		if r := d.refreshes[key{t.String(), direct}]; r != nil && r.order >= order && (direct || req.Mode != cache.Coordinate) {
			r.forwards = r.forwards || route.MayForward(req)
			return r, false, nil
		}
	}
	if len(d.refreshes) >= jobs.MaxQueued {
		return nil, false, jobs.TooMany()
	}
	r = &flight{
		key: key{t.String(), first.Self}, first: first, forwards: route.MayForward(req), order: order, began: time.Now(),
		done: make(chan struct{}), abandoned: make(chan struct{}), source: cache.Upstream,
	}
	timeout := refreshTimeout
	if !r.direct {
		timeout *= 2 // or it would end before the one that it waits for
	}
	ctx = context.WithoutCancel(ctx)
	if err := d.Jobs.Go(func() {
		err := d.Jobs.Do(ctx, t, first.Self, timeout, func(ctx context.Context, slot *jobs.Slot) error { return d.fetch(ctx, t, old, r, slot) })
		d.finish(r, err, !old.Fetched.IsZero())
	}); err != nil {
		return nil, false, err
	}
	d.refreshes[r.key] = r
	return r, true, nil
}

// end wakes those that wait. Trouble is noted only where it can matter, as there is something
// old, or names that a flood has made up would pile up.
func (d *Documents) finish(r *flight, err error, haveOld bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	r.err = err
	if d.refreshes[r.key] == r { // else another one runs since, under a later order
		delete(d.refreshes, r.key)
	}
	if err == nil && !r.stale {
		d.markRenewed(r.name, r.order)
	}
	if r.stale || err != nil && haveOld && !cache.ReasonOf(err).Absent() {
		d.backoffUntil[r.name] = time.Now().Add(failureBackoff)
	} else {
		delete(d.backoffUntil, r.name)
	}
	close(r.done)
}

// within waits until r is done, for that long since it began at most; false: it is not.
func (r *flight) wait(ctx context.Context, limit time.Duration) bool {
	timer := time.NewTimer(limit - time.Since(r.began))
	defer timer.Stop()
	select {
	case <-r.done:
	case <-r.abandoned:
	case <-timer.C:
	case <-ctx.Done():
	}
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// trouble reports whether the last refresh of t failed, so that no request is to wait for
// the next one, and whether that was a moment ago, so that there is none yet. It only
// matters where there is something stale to answer with: trouble is not
// remembered towards callers that have nothing.
func (d *Documents) backoffState(t target.Target) (failed, backingOff bool) {
	ordered := d.Jobs.Orders.Latest(t.Path).Given
	d.mu.Lock()
	defer d.mu.Unlock()
	until, failed := d.backoffUntil[t.String()]
	if failed && ordered.After(until.Add(-failureBackoff)) {
		delete(d.backoffUntil, t.String())
		failed = false
	}
	return failed, failed && time.Now().Before(until)
}

// ask gets a newer document than old.
func (d *Documents) fetch(ctx context.Context, t target.Target, old store.Document, r *flight, slot *jobs.Slot) error {
	current, err := d.Store.Document(t.String())
	if err == nil && current.Fetched.After(old.Fetched) && d.isFresh(t, current) {
		r.doc = current // another refresh ended between our caller's look and this one
		return nil
	}
	err = d.Routes.Failover().Run(ctx, t, r.first, func(c route.Coordinator) error {
		switch {
		case c.Self && r.first.Self:
			return d.fetchUpstream(ctx, t, old, r)
		case c.Self:
			return d.joinDirect(ctx, t, old, r)
		case !d.demote(r):
			return route.ErrStop
		}
		if err := slot.Switch(ctx, false); err != nil {
			return err
		}
		return d.Routes.Forward(ctx, t, c, func(s *route.Supply) error { return d.receive(ctx, t, s, r) })
	})
	if err == nil || cache.ReasonOf(err).Missing() || cache.IsUnreachable(err) && !d.demote(r) {
		return err
	}
	// The youngest document of the region may be younger than ours.
	found, regionErr := d.Routes.Region(ctx, t, func(s *route.Supply) error { return d.receive(ctx, t, s, r) })
	if found && regionErr == nil && !cache.ReasonOf(err).Absent() && r.doc.Fetched.After(old.Fetched) && d.isUsable(r.doc) {
		r.stale = true
		return nil
	}
	return err
}

func (d *Documents) fetchUpstream(ctx context.Context, t target.Target, old store.Document, r *flight) error {
	if d.Routes.Upstream.Offline() {
		return fault.Offline(t)
	}
	// Upstream may take its time over an answer that was old when it began.
	requested := time.Now()
	validators := upstream.Validators{ETag: old.ETag, LastModified: old.LastModified}
	if t.Kind == target.Latest && d.Routes.Archive != nil { // older releases stored an archived version under upstream's validators
		validators = upstream.Validators{}
	}
	resp, err := d.Routes.Upstream.Fetch(ctx, t, validators)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	doc := store.Document{Fetched: requested, Source: resp.Source, ETag: resp.Validators.ETag, LastModified: resp.Validators.LastModified}
	if resp.NotModified {
		doc.Body, doc.ETag, doc.LastModified = old.Body, old.ETag, old.LastModified
	} else if doc.Body, err = io.ReadAll(resp.Body); err != nil { // the upstream bounds it
		return err
	}
	if err := verify.Form(t, doc.Body); err != nil {
		return err
	}
	if t.Kind == target.List {
		doc.Body = d.withArchived(ctx, t, doc.Body, old.Body)
	}
	d.Jobs.Metrics.Supplied(t.Kind, route.FromUpstream)
	r.doc = d.save(ctx, t, doc)
	return nil
}

// demote prepares r for asking another node, after which requests from nodes no longer join it.
// It reports false if only such requests have joined, because their senders fail over themselves.
func (d *Documents) demote(r *flight) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if r.direct && d.refreshes[r.key] == r {
		delete(d.refreshes, r.key)
		if r.direct = false; r.forwards && d.refreshes[r.key] == nil {
			d.refreshes[r.key] = r
		}
	}
	return r.forwards
}

// joinDirect asks upstream through a refresh that other nodes can join.
func (d *Documents) joinDirect(ctx context.Context, t target.Target, old store.Document, r *flight) error {
	direct, _, err := d.refresh(ctx, cache.Request{Target: t, Mode: cache.Coordinate}, old)
	switch {
	case err != nil:
		return err
	case direct.wait(ctx, 2*refreshTimeout):
		r.doc, r.stale = direct.doc, direct.stale
		return direct.err
	case ctx.Err() != nil:
		return ctx.Err()
	default:
		return fault.Unreadable(store.ErrDead)
	}
}

// take takes the document that a node gives.
func (d *Documents) receive(ctx context.Context, t target.Target, s *route.Supply, r *flight) error {
	doc, err := read(t, s)
	if err != nil {
		return err
	}
	r.source, r.stale = s.Source, s.Object.Stale
	if s.Object.Age == 0 && (s.Object.Stale || s.Object.TTL == shortTTL) { // resolved among the available versions
		r.doc = store.Document{Body: doc.Body}
		return nil
	}
	r.doc = d.save(ctx, t, doc)
	return nil
}

// read returns the document that a node gives. Its age counts from now.
func read(t target.Target, s *route.Supply) (store.Document, error) {
	doc := store.Document{Fetched: time.Now().Add(-s.Object.Age)}
	var err error
	if doc.Body, err = s.ReadAll(t); err == nil {
		err = verify.Form(t, doc.Body)
	}
	return doc, err
}

// Take stores the document that another node gives, unless there is a younger one.
func (d *Documents) Take(ctx context.Context, t target.Target, obj *cache.Object) error {
	doc, err := read(t, route.NodeSupply(obj))
	if err == nil {
		d.save(ctx, t, doc)
	}
	return err
}

// mentions reports whether a list has version, or another document is about it.
func mentions(t target.Target, body []byte, version string) bool {
	if t.Kind != target.List {
		return target.VersionOf(body) == version
	}
	for listed := range target.Versions(body) {
		if listed == version {
			return true
		}
	}
	return false
}

// Abandon ends the waiting for all refreshes that run, as the disk cannot be read: they may
// wait for it for as long as it hangs.
func (d *Documents) Abandon() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for key, r := range d.refreshes {
		close(r.abandoned)
		delete(d.refreshes, key)
	}
}
