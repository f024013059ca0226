// Package fill fetches, verifies and stores immutable objects, once for all concurrent requests.
//
// A fill tries replicas in the region, then the object's coordinators, then the archive and
// upstream. Waiting requests read the data as it arrives, through a flight. If a source fails
// partway, the next one resumes at the same offset.
package fill

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"go.opentelemetry.io/otel/trace"
	"golang.org/x/mod/module"
	"golang.org/x/sync/semaphore"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
	"github.com/ringmod/ringmod/node/internal/fault"
	"github.com/ringmod/ringmod/node/internal/gate"
	"github.com/ringmod/ringmod/node/internal/jobs"
	"github.com/ringmod/ringmod/node/internal/local"
	"github.com/ringmod/ringmod/node/internal/route"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/node/sumdb"
	"github.com/ringmod/ringmod/node/upstream"
	"github.com/ringmod/ringmod/node/verify"
)

const (
	timeout = 30 * time.Minute // for one fill: 500 MiB at 300 KiB/s
	// maxAnew is how often a fill is begun for one caller whose object the disk did not
	// keep until it was opened.
	maxAttempts = 3
	// maxRemotePrefetches limits concurrent prefetch requests to other nodes.
	maxRemotePrefetches = 64
)

// Copier sees to it that other nodes have what is stored here; *copies.Keeper is one.
type Copier interface {
	// Secure returns nil when another node of the region has t durably. It waits for
	// that as long as it makes sense.
	Secure(ctx context.Context, t target.Target) error
}

// Config says what fills work with.
type Config struct {
	Files    *local.Files
	Jobs     *jobs.Jobs
	Routes   *route.Routes
	Verifier *verify.Verifier
	Database *sumdb.DB               // verifies what is not private; nil = there is none
	Copier   Copier                  // waited for before an object counts as stored; nil = there is none
	Purged   func(name string) error // why name must not be answered; nil where it is not purged
	Verified func(m module.Version)  // called with each zip before callers have all of it; must not block; nil = not called
	Spool    int64                   // bytes of memory for zips that the disk does not take
	// Spare tells why the disk should not take size bytes that no client waits for; nil where it may.
	CheckPrefetchSpace func(size int64) error
	ReadOnly           func() bool // the disk takes nothing new
	Log                *slog.Logger
}

// Fills are those of one node.
type Fills struct {
	Config

	flights          flights
	memory           *spoolMemory
	remotePrefetches *semaphore.Weighted
}

// New returns the fills of a node.
func New(cfg Config) *Fills {
	return &Fills{
		Config: cfg, flights: flights{running: map[flightKey]*flight{}, queuedGauge: cfg.Jobs.Metrics.Queued}, memory: newSpoolMemory(cfg.Spool),
		remotePrefetches: semaphore.NewWeighted(maxRemotePrefetches),
	}
}

// Get answers by a fill, of which there may be one already.
func (f *Fills) Get(ctx context.Context, req cache.Request) (obj *cache.Object, err error) {
	for n := 0; n < maxAttempts; {
		running, started, startErr := f.join(ctx, req)
		if startErr != nil {
			return nil, startErr
		}
		if !started {
			spans.Link(ctx, running.span)
		}
		obj, err = f.follow(ctx, running, req, started)
		// An import has its own source, so the failure of a fill that it only joined is not its answer.
		retryImport := err != nil && !started && upstream.HasBundle(ctx) && cache.ReasonOf(err) != cache.Purged && ctx.Err() == nil
		if retryImport || errors.Is(err, errUnstored) || errors.Is(err, store.ErrDead) && !f.Routes.HasWritablePeer(req.Target) {
			n++
		} else if ctx.Err() != nil || !running.needsRetry(req, err) {
			break
		}
	}
	switch {
	case req.Ahead && err != nil && ctx.Err() == nil:
		err = prefetchError(err)
	case !req.Ahead && err == nil:
		f.Jobs.Metrics.Answered(req.Target.Kind, obj.Source)
	}
	return obj, err
}

// join returns the fill of req's target that runs, or starts one where that is allowed.
func (f *Fills) join(ctx context.Context, req cache.Request) (running *flight, started bool, err error) {
	t, direct := req.Target, req.Mode == cache.Coordinate
	if running := f.findRunning(req); running != nil {
		return running, false, nil
	}
	importing := upstream.HasBundle(ctx)
	if err := f.Jobs.CachedNotFound(t); err != nil && !importing {
		return nil, false, err
	}
	if !route.MayFill(req.Mode) {
		return nil, false, fault.NotCached(t)
	}
	if f.Routes.Isolated() && !importing {
		return nil, false, fault.Offline(t)
	}
	if direct && f.ReadOnly() && f.Routes.HasWritablePeer(t) { // the caller does not know yet
		return nil, false, fault.Disk(store.ErrReadOnly)
	}
	if err := ctx.Err(); err != nil { // while this process was stopped, the caller went elsewhere
		return nil, false, err
	}
	running, started, err = f.flights.start(ctx, req, f.Routes.First(req))
	if started {
		if err := f.Jobs.Go(func() { f.run(t, running) }); err != nil { //nolint:contextcheck // the fill has a context of its own
			f.flights.remove(running)
			running.finish(local.Small{}, err) // others may have joined it
			return nil, false, err
		}
	}
	return running, started, err
}

// joined returns the fill of req's target that runs, or nil. One that began before the latest order to
// look again, and has got nothing yet, is left to those who wait for it.
func (f *Fills) findRunning(req cache.Request) *flight {
	if order := f.Jobs.Orders.Latest(req.Target.Path); order.Number > 0 {
		f.flights.outdate(req.Target.String(), order.Given)
	}
	return f.flights.join(req)
}

// run brings a flight to its end.
func (f *Fills) run(t target.Target, fl *flight) {
	ctx, span := spans.Start(fl.ctx, trace.SpanKindInternal, "fill", spans.Key.String(t.String()))
	var o local.Small
	err := f.prefetchRemotely(ctx, t, fl.first)
	if err == nil {
		err = f.fill(ctx, t, fl, &o)
	}
	if fl.wasPrefetch() {
		fl.dequeue()
		f.Jobs.Metrics.Ahead(ctx, t.Kind, err)
	}
	// Followers that finish wakes must not join this flight again, nor may its "no" be
	// noted after a list that they ask for has shown the opposite.
	f.flights.remove(fl)
	fl.finish(o, err)
	spans.End(span, err)
}

// fill does the work of fl when it is its turn. What is small goes to o.
func (f *Fills) fill(ctx context.Context, t target.Target, fl *flight, o *local.Small) error {
	return f.Jobs.Do(ctx, t, fl.first.Self, timeout, func(ctx context.Context, slot *jobs.Slot) (err error) {
		fl.slot = slot
		if fl.wasPrefetch() {
			fl.dequeue()
		}
		switch {
		case f.Files.Has(ctx, t): // since our caller's look, by another fill
		case t.Kind == target.Zip:
			err = f.fillZip(ctx, t, fl)
		default:
			*o, err = f.fillSmall(ctx, t, fl)
		}
		if purged := f.Purged(t.String()); purged != nil { // meanwhile
			f.Files.Writes.Drop(func(name string) bool { return name == t.String() })
			*o, err = local.Small{}, purged
		}
		return err
	})
}

// supplied passes one source after another to use, until it succeeds or a failure is final. use may
// have consumed part of a source that then failed. If this node's turn comes while another of its
// fills is asking upstream, supplied returns that fill instead.
func (f *Fills) trySources(ctx context.Context, t target.Target, fl *flight, use func(*route.Supply) error) (other *flight, err error) {
	if done, err := f.Routes.Region(ctx, t, use); done {
		return nil, err
	}
	if upstream.HasBundle(ctx) {
		return nil, f.fetchFromBundle(ctx, t, use)
	}
	err = f.Routes.Failover().Run(ctx, t, fl.first, func(c route.Coordinator) (err error) {
		switch {
		case gate.IsPrefetch(ctx) && c != fl.first: // a prefetch does not fail over
			return route.ErrStop
		case c.Self:
			other, err = f.coordinate(ctx, t, fl, use)
			return err
		case !f.flights.demote(fl):
			return route.ErrStop
		}
		if err := fl.slot.Switch(ctx, false); err != nil {
			return err
		}
		return f.Routes.Forward(ctx, t, c, use)
	})
	return other, err
}

// coordinate is this node's turn in supplied.
func (f *Fills) coordinate(ctx context.Context, t target.Target, fl *flight, use func(*route.Supply) error) (other *flight, err error) {
	if other := f.flights.promote(fl); other != nil {
		return other, nil
	}
	if !fl.first.Self {
		if err := fl.slot.Switch(ctx, true); err != nil {
			return nil, err
		}
		if obj, err := f.Files.Open(ctx, t); err == nil { // fetched for another node meanwhile
			defer obj.Body.Close()
			return nil, use(route.NodeSupply(obj))
		}
	}
	if done, err := f.Routes.FormerHomes(ctx, t, use); done {
		return nil, err
	}
	return nil, f.fetchExternal(ctx, t, use)
}

// askOutside gets t from the archive or upstream. It reports absence only if both confirm it.
// Without a checksum record the archive decides which content is right, so upstream is asked only
// once the archive is known to have no other.
func (f *Fills) fetchExternal(ctx context.Context, t target.Target, use func(*route.Supply) error) error {
	if !f.Routes.HasSource() {
		return fault.Offline(t)
	}
	f.startLookup(ctx, t)
	archive := f.Routes.ReadArchive(ctx, t, use)
	if archive.Done {
		return archive.Err
	}
	var h1 string
	if f.database(t) == nil && !f.Routes.Upstream.Offline() {
		if archive.Retry(ctx, true) {
			return archive.Err
		}
		var allowed bool
		if h1, allowed = archive.AllowsUpstream(ctx, f.Files.IsPrivate(t)); !allowed {
			return archive.Failure()
		}
	}
	err := fault.Offline(t)
	if !f.Routes.Upstream.Offline() {
		err = f.fetchUpstream(ctx, t, h1, use)
	}
	if err == nil || ctx.Err() != nil || errors.Is(err, fault.ErrDisk) {
		return err
	}
	reason := cache.ReasonOf(err)
	hasUpstream := reason != cache.NotCached
	switch {
	case archive.Retry(ctx, hasUpstream):
		return archive.Err
	case reason.Absent() && !archive.Absent(ctx, hasUpstream):
		return archive.Failure()
	default:
		return err
	}
}

// askBundle gets t from an import. Content that differs from the archive's is refused.
func (f *Fills) fetchFromBundle(ctx context.Context, t target.Target, use func(*route.Supply) error) (err error) {
	f.startLookup(ctx, t)
	h1 := ""
	if f.database(t) == nil {
		if h1, err = f.Routes.ArchivedHash(ctx, t); err != nil {
			return err
		}
	}
	return f.fetchUpstream(ctx, t, h1, use)
}

// lookUp begins to ask the checksum database that covers t.
func (f *Fills) startLookup(ctx context.Context, t target.Target) {
	if db := f.database(t); db != nil && t.Kind != target.Info {
		// The lookup, of which check asks the result again, costs no time beside the fetch.
		f.Jobs.GoSubtask(ctx, t, func() error { _, err := db.Lookup(ctx, t.Module()); return err })
		// Clients may know a newer head than the records carry, and ask for its tiles first.
		f.Jobs.GoSubtask(ctx, t, func() error { _, err := db.Latest(ctx); return err })
	}
}

// askUpstream passes upstream's t to use. Unless h1 is empty, the content must have that hash.
func (f *Fills) fetchUpstream(ctx context.Context, t target.Target, h1 string, use func(*route.Supply) error) error {
	resp, err := f.Routes.Upstream.Fetch(ctx, t, upstream.Validators{})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	err = use(&route.Supply{Source: cache.Upstream, Name: resp.Source, Size: resp.Size, Body: resp.Body, H1: h1})
	if err == nil {
		f.Jobs.Metrics.Supplied(t.Kind, route.FromUpstream)
	}
	return err
}

// database returns the checksum database that verifies t, nil where none does.
func (f *Fills) database(t target.Target) *sumdb.DB {
	if f.Files.IsPrivate(t) {
		return nil
	}
	return f.Database
}

// check compares h1 with the checksum database. Where none covers t, it is not
// verified; a .info has no hash there. One that was brought along must be of a
// version that the database knows: else lists would have what cannot be had.
func (f *Fills) check(ctx context.Context, t target.Target, s *route.Supply, h1 string) (store.Proof, error) {
	if err := s.Check(t, h1); err != nil {
		return store.Proof{}, err
	}
	db := f.database(t)
	if db == nil || t.Kind == target.Info && !upstream.HasBundle(ctx) {
		return store.Proof{H1: h1}, upstream.CheckBrought(ctx, t, h1)
	}
	if err := db.Check(ctx, t.Module(), t.Kind, h1); err != nil {
		return store.Proof{}, err
	}
	return store.Proof{H1: h1, Verified: t.Kind != target.Info}, nil
}

// Vet shows the hash of t to the checksum database that covers it: true when that confirms
// it, a cache.Mismatch when it contradicts. Another error says that it could not be asked.
func (f *Fills) Vet(ctx context.Context, t target.Target, h1 string) (confirmed bool, err error) {
	db := f.database(t)
	if db == nil || h1 == "" || t.Kind != target.Zip && t.Kind != target.Mod {
		return false, nil
	}
	err = db.Check(ctx, t.Module(), t.Kind, h1)
	return err == nil, err
}

// isDuplicate reports whether t was stored while we filled it, which two fills
// on two ways can do. The first one stays: its digest may be known elsewhere.
func (f *Fills) isDuplicate(ctx context.Context, t target.Target) bool {
	if f.Routes.Peers == nil || !f.Files.Has(ctx, t) {
		return false
	}
	f.Jobs.Metrics.Duplicates.Inc()
	return true
}

// secure waits until a second node has t, which fl has stored here.
func (f *Fills) replicate(ctx context.Context, t target.Target, fl *flight) {
	if f.Copier == nil {
		return
	}
	if err := f.Copier.Secure(ctx, t); err != nil {
		fl.update(func() { fl.single = true })
		f.Log.WarnContext(ctx, "replication failed, object has only one copy", "key", t.String(), "err", err)
	}
}

// Unsecured answers by a fill that runs, which may have stored the object but waits for
// another node to have it. Neither an object nor an error: there is none.
func (f *Fills) JoinUnreplicated(ctx context.Context, req cache.Request) (*cache.Object, error) {
	if f.Copier == nil || req.Mode == cache.Peek && req.Hops > 0 { // the other node gets its copy
		return nil, nil //nolint:nilnil // see above
	}
	running := f.findRunning(req)
	switch {
	case running == nil:
		return nil, nil //nolint:nilnil // see above
	case req.Mode == cache.Peek:
		return nil, fault.NotCached(req.Target)
	}
	obj, err := f.follow(ctx, running, req, false)
	if errors.Is(err, errUnstored) || running.needsRetry(req, err) || err != nil && upstream.HasBundle(ctx) {
		return nil, nil //nolint:nilnil // look once more
	}
	if err == nil && !req.Ahead {
		f.Jobs.Metrics.Answered(req.Target.Kind, obj.Source)
	}
	return obj, err
}
