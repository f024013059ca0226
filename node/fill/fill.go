// Package fill fetches, verifies and stores immutable objects, once for all concurrent requests.
//
// A fill tries replicas in the region, then an import's own copy, then the object's coordinators, which try the archive and
// upstream. Waiting requests read the data as it arrives, through a flight. If a source fails
// partway, they continue with the next one, provided that its content is the same.
//
// The package decides when to try another source after wrong content and how long to wait for a late checksum
// record, and limits the memory for zips while the disk is unwritable. Package content decides whether a file
// that no checksum database covers is accepted.
package fill

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"go.opentelemetry.io/otel/trace"
	"golang.org/x/mod/module"
	"golang.org/x/sync/semaphore"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/content"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
	"github.com/ringmod/ringmod/internal/work/lru"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/jobs"
	"github.com/ringmod/ringmod/node/local"
	"github.com/ringmod/ringmod/node/route"
)

const (
	timeout = 30 * time.Minute // limit for one fill; enough for 500 MiB at 300 KiB/s
	// maxAttempts limits Get's attempts, as when the object is evicted before it is read.
	maxAttempts         = 3
	maxRemotePrefetches = 64
)

// Copier replicates stored objects to other nodes. *copies.Keeper implements it.
type Copier interface {
	// Secure waits until another node of the region has stored t durably, or returns an error.
	Secure(ctx context.Context, t target.Target) error
}

// Config holds the dependencies and settings of Fills.
type Config struct {
	Files    *local.Files
	Jobs     *jobs.Jobs
	Routes   *route.Routes
	Verifier *verify.Verifier
	Cluster  Cluster                 // optional
	Records  content.Records         // optional
	Database *sumdb.DB               // verifies public modules; optional
	Copier   Copier                  // if set, a fill waits for replication before it completes
	Purged   func(name string) error // returns an error if name is purged
	Verified func(m module.Version)  // optional; called when a zip is verified, before clients get its last bytes; must not block
	Slots    int                     // of each jobs.Pool
	Spool    int64                   // bytes of memory for zips that cannot be written to disk
	// ZipFilled, if set, is called after the fill of a zip, unless that is an import. It must not block.
	ZipFilled func(zip target.Target)
	// CheckPattern, if set, fails for a module that is private only on other nodes.
	CheckPattern func(path string) error
	// IsDirect and TagMoved are as in node.Config. IsDirect is used only for private modules.
	IsDirect func(path string) bool
	TagMoved func(ctx context.Context, info target.Target, data []byte) error
	// CheckPrefetchSpace returns an error if the disk has no room for a prefetch of size bytes.
	CheckPrefetchSpace func(size int64) error
	ReadOnly           func() bool // reports whether the disk rejects new objects
	Log                *slog.Logger
}

// Fills runs and coalesces the fills of one node.
type Fills struct {
	Config

	flights          *flights
	claims           *claims
	memory           *memoryBudget
	remotePrefetches *semaphore.Weighted
	earlyZips        *semaphore.Weighted                  // see awaitLookupIfBusy
	unrecorded       lru.Cache[module.Version, time.Time] // when a wait for a late record ended without one
}

// New returns a Fills for cfg.
func New(cfg Config) *Fills {
	unrecorded := lru.New[module.Version, time.Time](maxUnrecorded)
	return &Fills{
		Config: cfg, flights: &flights{running: map[flightKey]*flight{}, queuedGauge: cfg.Jobs.Metrics.Queued}, memory: newMemoryBudget(cfg.Spool),
		remotePrefetches: semaphore.NewWeighted(maxRemotePrefetches), earlyZips: semaphore.NewWeighted(int64(cfg.Slots / 2)), unrecorded: unrecorded,
		claims: newClaims(),
	}
}

// operation is one fill, or one copy from another node, with the options of the request that started it.
type operation struct {
	*Fills

	options  cacheapi.Options
	slot     *jobs.Slot
	claim    *claim
	began    time.Time
	expected string // see expectedHash
	info     []byte // the version's .info, if that chooses the commit

	others      holdings // as of the search before the fetch
	foundNoFile bool     // all nodes responded to that search, and none has a file of the version
	maySkipTurn bool     // see searchBeforeStore
	isFirstZip  bool     // the file has no record, and mayDifferByRegion
}

func (f *Fills) newOperation(o cacheapi.Options) *operation {
	return &operation{Fills: f, options: o, slot: f.Jobs.NewSlot(), claim: new(claim), began: time.Now()}
}

// Get serves req by joining the running fill for its target or starting a new one.
func (f *Fills) Get(ctx context.Context, req cacheapi.Request) (obj *cacheapi.Object, err error) {
	for n := 0; n < maxAttempts; {
		running, started, startErr := f.join(ctx, req)
		if startErr != nil {
			return nil, startErr
		}
		if !started {
			spans.Link(ctx, running.span)
		}
		obj, err = f.follow(ctx, running, req, started)
		// An import brings its own copy of the file, so it retries if a fill that it joined fails.
		joinedFillFailed := err != nil && !started && cacheapi.ReasonOf(err) != cacheapi.Purged
		retryImport := req.Import != nil && joinedFillFailed && ctx.Err() == nil
		noDiskLeft := func() bool { return errors.Is(err, store.ErrDead) && !f.Routes.HasWritablePeer(req.Target) }
		if retryImport || errors.Is(err, errUnstored) || noDiskLeft() {
			n++
		} else if ctx.Err() != nil || !running.needsRetry(req, err) {
			break
		}
	}
	switch {
	case req.IsPrefetch() && err != nil && ctx.Err() == nil:
		err = fault.Prefetch(err)
	case req.Purpose.May(purpose.CountAsUse) && err == nil:
		f.Jobs.Metrics.Answered(req.Target.Kind, obj.Source)
		if req.Target.Kind == target.Zip && !req.Unused { // a go.mod file alone does not show that its version is used
			f.Files.Store.Use(req.Target.String())
		}
	}
	return obj, err
}

func (f *Fills) join(ctx context.Context, req cacheapi.Request) (running *flight, started bool, err error) {
	t, direct := req.Target, req.Mode == cacheapi.Coordinate
	if running := f.findRunning(req); running != nil {
		return running, false, nil
	}
	importing := req.Import != nil
	if err := f.Jobs.CachedNotFound(t); err != nil && !importing {
		return nil, false, err
	}
	if !route.MayFill(req.Mode) {
		return nil, false, fault.NotCached(t)
	}
	if f.Routes.Isolated() && !importing {
		return nil, false, fault.Offline(t)
	}
	if direct && f.ReadOnly() && f.Routes.HasWritablePeer(t) { // the caller has not yet learned that this node is read-only
		return nil, false, fault.Disk(store.ErrReadOnly)
	}
	if err := ctx.Err(); err != nil { // the caller may have failed over while this process was suspended
		return nil, false, err
	}
	running, started, err = f.flights.start(ctx, req, f.Routes.First(req))
	if started {
		options := cacheapi.Options{
			Purpose: req.Purpose, Demand: running.demand, Import: req.Import, Searched: req.Searched, Revalidate: f.Cluster != nil && f.Cluster.WasPurged(t),
		}
		if err := f.Jobs.Go(func() { f.newOperation(options).run(t, running) }); err != nil { //nolint:contextcheck // the fill has its own context
			f.flights.remove(running)
			running.finish(local.Small{}, err) // other requests may already have joined
			return nil, false, err
		}
	}
	return running, started, err
}

// findRunning returns the running fill for req's target, or nil. It ignores a fill that predates
// the latest refresh order and has not yet received a response; that fill keeps running.
func (f *Fills) findRunning(req cacheapi.Request) *flight {
	if order := f.Jobs.Orders.Latest(req.Target.Path); order.Number > 0 {
		f.flights.outdate(req.Target.String(), order.Given)
	}
	return f.flights.join(req)
}

func (f *operation) run(t target.Target, fl *flight) {
	ctx, span := spans.Start(fl.ctx, trace.SpanKindInternal, "fill", spans.Key.String(t.String()))
	var o local.Small
	err := f.prefetchRemotely(ctx, t, fl.first)
	if err == nil {
		err = f.fill(ctx, t, fl, &o)
	}
	if fl.wasPrefetch() {
		f.Jobs.Metrics.Ahead(ctx, t.Kind, err)
	}
	// Remove the flight before waking its requests, so that they cannot join it again. Any 404 is
	// already cached, so a later version list can clear it (see Jobs.ClearNotFound).
	f.flights.remove(fl)
	fl.finish(o, err)
	spans.End(span, err)
	fetchedZip := err == nil && t.Kind == target.Zip && f.options.Import == nil
	if fetchedZip && f.ZipFilled != nil {
		f.ZipFilled(t)
	}
}

// fill fetches t for fl. It puts a .info or .mod file in *o.
func (f *operation) fill(ctx context.Context, t target.Target, fl *flight, o *local.Small) error {
	return f.Jobs.Do(ctx, t, f.options, timeout, func(ctx context.Context) (err error) {
		if err := f.acquireSearchSlot(ctx, t); err != nil {
			return err
		}
		defer f.slot.Release()
		defer f.claims.set(f.claim, t, noClaim)
		switch {
		case f.Files.Has(ctx, t): // another fill has stored it since the caller checked
		case t.Kind == target.Zip:
			err = f.fillZip(ctx, t, fl)
		default:
			*o, err = f.fillSmall(ctx, t, fl)
		}
		if purged := f.Purged(t.String()); purged != nil { // purged during the fill
			f.Files.Writes.Drop(func(name string) bool { return name == t.String() })
			*o, err = local.Small{}, purged
		}
		return err
	})
}

// startLookup queries the checksum database in the background, so that f.check need not wait.
func (f *operation) startLookup(ctx context.Context, t target.Target) {
	if db := f.database(t); db != nil && t.Kind != target.Info {
		f.Jobs.GoSubtask(ctx, t, func(ctx context.Context) error { _, err := db.Lookup(ctx, t.Module(), f.options); return err })
		// Also fetch the latest tree head: a client may request its tiles before the head itself.
		f.Jobs.GoSubtask(ctx, t, func(ctx context.Context) error { _, err := db.Latest(ctx, f.options); return err })
	}
}

// database returns the checksum database that covers t, or nil.
func (f *Fills) database(t target.Target) *sumdb.DB {
	if f.Files.IsPrivate(t) {
		return nil
	}
	return f.Database
}

// check compares h1 with the archive's hash and with the checksum database. If no database covers
// t, it compares h1 with the imported bundle's hash, if any, and the result is unverified. A .info
// file has no hash, but an imported one must belong to a version that the database has; otherwise
// lists could contain versions that cannot be downloaded.
func (f *operation) check(ctx context.Context, t target.Target, s *route.Supply, h1 string) (store.Proof, error) {
	if err := s.Check(t, h1); err != nil {
		return store.Proof{}, err
	}
	db := f.database(t)
	isFetchedInfo := t.Kind == target.Info && f.options.Import == nil
	if db == nil || isFetchedInfo {
		return store.Proof{H1: h1}, f.options.Import.Verify(t, h1)
	}
	if err := f.checkDatabase(ctx, db, t, s, h1); err != nil {
		return store.Proof{}, err
	}
	return store.Proof{H1: h1, Verified: t.Kind != target.Info}, nil
}

// Vet checks h1 against the checksum database. See node.Node.Vet for the results.
func (f *Fills) Vet(ctx context.Context, t target.Target, h1 string) (confirmed bool, err error) {
	db := f.database(t)
	hasChecksum := t.Kind == target.Zip || t.Kind == target.Mod
	if db == nil || h1 == "" || !hasChecksum {
		return false, nil
	}
	err = db.Check(ctx, t.Module(), t.Kind, h1, cacheapi.Options{})
	return err == nil, err
}

// isDuplicate reports whether another copy of t was stored while this fill ran. That copy must be
// kept, as other nodes may already have its digest. Without a cluster, the result is false.
func (f *Fills) isDuplicate(ctx context.Context, t target.Target) bool {
	if f.Routes.Peers == nil || !f.Files.Has(ctx, t) {
		return false
	}
	f.Jobs.Metrics.Duplicates.Inc()
	return true
}

// replicate waits for the Copier, if any, to copy the locally stored t to a second node.
func (f *Fills) replicate(ctx context.Context, t target.Target, fl *flight) {
	if f.Copier == nil {
		return
	}
	if err := f.Copier.Secure(ctx, t); err != nil {
		fl.update(func() { fl.single = true })
		f.Log.WarnContext(ctx, "replication failed, object has only one copy", "key", t.String(), "err", err)
	}
}

// JoinUnreplicated serves req from a running fill if there is a Copier, so that no client gets an
// object before it is replicated. It returns nil, nil if the caller should read the disk instead.
func (f *Fills) JoinUnreplicated(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	isReplicaPull := req.Mode == cacheapi.Peek && req.Hops > 0
	if f.Copier == nil || isReplicaPull { // a replica's pull must read from the disk, because the fill is waiting for that pull
		return nil, nil
	}
	running := f.findRunning(req)
	switch {
	case running == nil:
		return nil, nil
	case req.Mode == cacheapi.Peek:
		return nil, fault.NotCached(req.Target)
	}
	obj, err := f.follow(ctx, running, req, false)
	retryImport := err != nil && req.Import != nil
	if errors.Is(err, errUnstored) || running.needsRetry(req, err) || retryImport {
		return nil, nil // the caller checks the disk again
	}
	if err == nil && req.Purpose.May(purpose.CountAsUse) {
		f.Jobs.Metrics.Answered(req.Target.Kind, obj.Source)
	}
	return obj, err
}
