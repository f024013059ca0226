package document

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/jobs"
	"github.com/ringmod/ringmod/node/route"
)

const (
	refreshTimeout = 30 * time.Minute // as for a fill, because a query may need the history of a large repository
	failureBackoff = 5 * time.Second  // delay before a failed document fetch is retried, if a stale copy can be served
)

// How long a client waits for a refresh, counted from its start and without its time in queues, before it gets a stale or locally
// resolved response.
const (
	listWait      = 70 * time.Second       // as long as a proxy may take to respond
	retryWait     = 10 * time.Second       // see flight.followsSlowFailure
	publishedWait = 300 * time.Millisecond // for a module whose latest archived version was added by 'ringmod publish'
)

// failure describes a document's last refresh. The zero value means that it did not fail.
type failure struct {
	at   time.Time
	slow bool
}

type key struct {
	name   string
	direct bool
}

// flight is one fetch of a document, from upstream or a coordinator, shared by many requests.
type flight struct {
	key

	forwards bool // set if any request in this flight may be forwarded to another node; this field and the embedded key are guarded by Documents.mu

	first route.Coordinator // the coordinator to try first
	order uint64            // sequence number of the module's latest refresh order when the flight began
	// followsSlowFailure is set if a refresh took more than retryWait to fail, less than FreshFor earlier. Clients then
	// wait only long enough to see a recovery.
	followsSlowFailure bool
	// options makes the flight a prefetch until demand is called.
	options   cacheapi.Options
	demand    func() // notes that a client is waiting; idempotent
	op        *queuing.Op
	waited    queuing.Stopwatch // since the first client began to wait; valid after demand
	done      chan struct{}     // closed when the refresh has finished
	abandoned chan struct{}     // closed by Abandon, because the refresh may be blocked on a dead disk

	// The result, which is valid once done is closed.
	doc    document
	stale  bool // no node could get a fresh document
	source cacheapi.Source
	err    error

	prefetched *prefetched // the result of a prefetch, instead of doc
	incomplete bool        // as a prefetch, the flight has not tried every node
}

// refresh joins the running refresh for req, or starts one if there is none or it predates the
// latest refresh order. A request from another node joins only a refresh that contacts upstream.
func (d *Documents) refresh(ctx context.Context, req cacheapi.Request, old document) (r *flight, started bool, err error) {
	t, first := req.Target, d.Routes.First(req)
	d.mu.Lock()
	defer d.mu.Unlock()
	order := d.Jobs.Orders.Latest(t.Path).Number
	for _, direct := range []bool{true, false} {
		mayJoin := direct || req.Mode != cacheapi.Coordinate
		if r := d.refreshes[key{t.String(), direct}]; r != nil && r.order >= order && mayJoin {
			r.forwards = r.forwards || route.MayForward(req)
			if !req.IsPrefetch() {
				r.demand()
			}
			return r, false, nil
		}
	}
	last := d.failures[t.String()]
	r = &flight{
		followsSlowFailure: last.slow && time.Since(last.at) < FreshFor,
		key:                key{t.String(), first.Self}, first: first, forwards: route.MayForward(req), order: order,
		done: make(chan struct{}), abandoned: make(chan struct{}), source: cacheapi.Upstream,
	}
	ctx, r.op = queuing.Share(ctx, nil)
	r.setPriority(req)
	timeout := refreshTimeout
	if !r.direct {
		timeout *= 2 // must outlast the coordinator's own refresh
	}
	if err := d.Jobs.Go(func() {
		fetch := func(ctx context.Context) error { return d.claimOrFetch(ctx, t, old, r) }
		err := d.Jobs.Do(ctx, t, r.options, timeout, fetch)
		if req.IsPrefetch() && d.endPrefetch(r, err) {
			err = d.Jobs.Do(ctx, t, r.options, timeout, fetch)
		}
		d.finish(r, err, old.isSaved())
	}); err != nil {
		return nil, false, err
	}
	d.refreshes[r.key] = r
	return r, true, nil
}

// finish records the result of r and wakes its waiters. A failure starts a backoff only if there is
// an old document to serve; otherwise a flood of made-up names would fill d.failures.
func (d *Documents) finish(r *flight, err error, haveOld bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	r.err = err
	if d.refreshes[r.key] == r { // a newer refresh may have replaced r
		delete(d.refreshes, r.key)
	}
	defer close(r.done)
	if r.options.IsPrefetch() || errors.Is(err, queuing.ErrDropped) || errors.Is(err, jobs.ErrTooMany) { // it must not change what the next client gets
		return
	}
	if err == nil && !r.stale {
		d.markRenewed(r.name, r.order)
	}
	failed := err != nil && !cacheapi.ReasonOf(err).Absent()
	if r.stale || (failed && haveOld) {
		d.failures[r.name] = failure{time.Now(), r.waited.Active() > retryWait}
	} else {
		delete(d.failures, r.name)
	}
}

// wait waits for r until it has been active for limit, and reports whether r is done.
func (r *flight) wait(ctx context.Context, limit time.Duration) bool {
	for ctx.Err() == nil && !work.IsClosed(r.abandoned) {
		if left := r.waited.Remaining(limit); left == 0 || r.waitFor(ctx, left) {
			break
		}
	}
	return work.IsClosed(r.done)
}

// waitFor waits for at most d, and reports whether r is done.
func (r *flight) waitFor(ctx context.Context, d time.Duration) bool {
	select {
	case <-r.done:
	case <-r.abandoned:
	case <-time.After(d):
	case <-ctx.Done():
	}
	return work.IsClosed(r.done)
}

// backoffState reports how the last refresh of t failed, and whether it is still too early to
// retry. A later 'ringmod refresh' of the module clears both.
func (d *Documents) backoffState(t target.Target) (last failure, backingOff bool) {
	ordered := d.Jobs.Orders.Latest(t.Path).Given
	d.mu.Lock()
	defer d.mu.Unlock()
	if ordered.After(d.failures[t.String()].at) {
		delete(d.failures, t.String())
	}
	last = d.failures[t.String()]
	return last, time.Since(last.at) < failureBackoff
}

// fetch refreshes t from upstream or another node, and puts the result in r.
func (d *Documents) fetch(ctx context.Context, t target.Target, old document, r *flight) error {
	if current := d.stored(ctx, t); current.isNewer(old) && d.isFresh(t, current) {
		r.doc = current // another refresh has finished since the caller read the old document
		return nil
	}
	failover := d.Routes.Failover()
	failover.IsAwaited = func() bool { return !r.options.IsPrefetch() && d.mayForward(r) }
	err := failover.Run(ctx, t, r.first, func(ctx context.Context, c route.Coordinator) error {
		switch {
		case !r.options.May(purpose.FailOver) && c != r.first:
			r.incomplete = true
			return route.ErrStop
		case c.Self && r.first.Self:
			return d.fetchUpstream(ctx, t, old, r)
		case c.Self:
			return d.joinDirect(ctx, t, old, r)
		case !d.demote(r):
			return route.ErrStop
		}
		if err := d.prefetchRemotely(ctx, t, c, r); r.options.IsPrefetch() || r.prefetched != nil {
			return err
		}
		return d.Routes.Forward(ctx, t, c, cacheapi.Options{}, func(s *route.Supply) error { return d.receive(ctx, t, s, r) })
	})
	if err == nil || cacheapi.ReasonOf(err).Missing() {
		return err
	}
	if cacheapi.IsUnreachable(err) && !d.demote(r) {
		return err
	}
	if r.options.IsPrefetch() {
		r.incomplete = true
		return err
	}
	// Another node in the region may have a newer document than this one.
	found, regionErr := d.Routes.Region(ctx, t, func(s *route.Supply) error { return d.receive(ctx, t, s, r) })
	foundNewer := found && regionErr == nil && r.doc.isNewer(old)
	if foundNewer && !cacheapi.ReasonOf(err).Absent() && d.isUsable(r.doc) {
		r.stale = true
		return nil
	}
	return err
}

func (d *Documents) fetchUpstream(ctx context.Context, t target.Target, old document, r *flight) error {
	doc, err := d.readUpstream(ctx, t, old, r.options)
	if err == nil {
		d.setResult(ctx, t, r, doc)
	}
	return err
}

// readUpstream returns upstream's current document, without storing it on this node.
func (d *Documents) readUpstream(ctx context.Context, t target.Target, old document, o cacheapi.Options) (document, error) {
	if d.Routes.Upstream.Offline() {
		return document{}, fault.Offline(t)
	}
	// Count the age from the request, because a slow response may be outdated on arrival.
	requested, watch := time.Now(), queuing.From(ctx).Stopwatch()
	validators := upstream.Validators{ETag: old.ETag, LastModified: old.LastModified}
	if t.Kind == target.Latest && d.Routes.Archive != nil { // fetch unconditionally: older releases stored an @latest from the archive under upstream's ETag, so a 304 could keep it
		validators = upstream.Validators{}
	}
	o.ReadFile = func(ctx context.Context, file target.Target) ([]byte, error) { return d.readFile(ctx, file, o) }
	resp, err := d.Routes.Upstream.Fetch(ctx, t, validators, o)
	if err != nil {
		return document{}, err
	}
	defer resp.Body.Close()
	doc := document{origin: fromSource, Document: store.Document{
		Fetched: requested.Add(watch.Queued() - resp.Age), Source: resp.Source, ETag: resp.Validators.ETag, LastModified: resp.Validators.LastModified,
	}}
	if resp.NotModified {
		doc.Body, doc.ETag, doc.LastModified = old.Body, old.ETag, old.LastModified
	} else if doc.Body, err = io.ReadAll(resp.Body); err != nil { // the upstream client limits the size
		return document{}, err
	}
	if err := verify.Form(t, doc.Body); err != nil {
		return document{}, route.WithSource(err, resp.Source)
	}
	resp.Delivery.Accept()
	d.Jobs.Metrics.Supplied(t.Kind, route.FromUpstream)
	if !bytes.Equal(doc.Body, old.Body) {
		d.archiveLater(ctx, t, doc)
	}
	if t.Kind != target.Query && o.May(purpose.CauseMoreWork) && d.IsStored(t.Path) {
		list, _ := target.ForModule(t.Path, target.List) // the path is valid
		d.Listed(list)
	}
	return doc, nil
}

// readFile returns a .info or .mod from the cluster. A fill has the priority of the operation that o describes.
func (d *Documents) readFile(ctx context.Context, t target.Target, o cacheapi.Options) ([]byte, error) {
	req := cacheapi.Request{Target: t, Purpose: o.Current(), Mode: cacheapi.AllowFill, Whole: true}
	attempt, cancel := o.UntilClientWaits(ctx)
	defer cancel()
	obj, err := d.Object(attempt, req)
	data, err := cacheapi.ReadAtMost(obj, err, upstream.Limit(t.Kind))
	if err != nil && req.IsPrefetch() && !o.IsPrefetch() { // a client has begun to wait
		return d.readFile(ctx, t, o)
	}
	return data, err
}

func (d *Documents) mayForward(r *flight) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return r.forwards
}

// demote prepares r for forwarding, after which requests from other nodes cannot join it. It
// reports false if all of r's requests are from other nodes, which fail over on their own.
func (d *Documents) demote(r *flight) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if r.direct && d.refreshes[r.key] == r {
		delete(d.refreshes, r.key)
		r.direct = false
		if r.forwards && d.refreshes[r.key] == nil {
			d.refreshes[r.key] = r
		}
	}
	return r.forwards
}

// joinDirect fetches from upstream on this node, in a separate flight that other nodes can join.
func (d *Documents) joinDirect(ctx context.Context, t target.Target, old document, r *flight) error {
	direct, _, err := d.refresh(ctx, cacheapi.Request{Target: t, Mode: cacheapi.Coordinate}, old)
	if err != nil {
		return err
	}
	defer direct.op.Join(ctx)()
	switch {
	case direct.wait(ctx, 2*refreshTimeout):
		r.doc, r.stale = direct.doc, direct.stale
		return direct.err
	case ctx.Err() != nil:
		return ctx.Err()
	default:
		return fault.Unreadable(store.ErrDead)
	}
}

// receive makes another node's response the result of r. It stores the response unless that node
// computed it from cached and archived versions.
func (d *Documents) receive(ctx context.Context, t target.Target, s *route.Supply, r *flight) error {
	doc, err := read(t, s)
	if err != nil {
		return err
	}
	r.source, r.stale = s.Source, s.Object.Stale
	if doc.origin == computed {
		r.doc = doc
		return nil
	}
	d.setResult(ctx, t, r, doc)
	return nil
}

// read decodes another node's response.
func read(t target.Target, s *route.Supply) (document, error) {
	received := time.Now()
	body, err := s.ReadAll(t)
	if err == nil {
		err = verify.Form(t, body)
	}
	if isComputed := s.Object.Age == 0 && (s.Object.Stale || s.Object.TTL == shortTTL); isComputed { // see Documents.object
		return newComputed(body), err
	}
	return decodeAged(body, s.Object.Age, received), err
}

// Take stores another node's document, unless the stored one is newer.
func (d *Documents) Take(ctx context.Context, t target.Target, obj *cacheapi.Object) error {
	return d.saver(ctx, t)(route.NodeSupply(obj))
}

// mentions reports whether body lists version or, if t is not a list, resolves to it.
func mentions(t target.Target, body []byte, version string) bool {
	if t.Kind != target.List {
		return target.VersionOf(body) == version
	}
	return slices.Contains(versionsOf(body), version)
}

// Abandon releases the requests that wait for refreshes. Call it when the disk is unreadable,
// because the refreshes may then hang.
func (d *Documents) Abandon() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for key, r := range d.refreshes {
		close(r.abandoned)
		delete(d.refreshes, key)
	}
}
