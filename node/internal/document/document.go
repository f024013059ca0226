// Package document answers what changes at upstream: lists, @latest and queries.
//
// An answer is a document with an age. It is fresh for a minute, then served stale while a
// refresh takes longer than a moment, and for a week when upstream fails. When there is none,
// list and @latest are made from the versions that this node holds.
package document

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/purged"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/fault"
	"github.com/ringmod/ringmod/node/internal/jobs"
	"github.com/ringmod/ringmod/node/internal/local"
	"github.com/ringmod/ringmod/node/internal/route"
	"github.com/ringmod/ringmod/node/store"
)

// Ages of documents.
const (
	FreshFor     = time.Minute
	refreshAfter = 45 * time.Second // asked for anew, behind the caller, so that it is seldom older than FreshFor
	askAgain     = time.Second      // meanwhile
	staleWhile   = 10 * time.Minute // served when a refresh takes longer than a moment
	staleOnError = 7 * 24 * time.Hour
)

// Purges tell what operators have removed; a *purge.Keeper does. The store must refuse
// the same.
type Purges interface {
	purged.Rules
	// Wait returns when enough is known to serve anything.
	Wait(ctx context.Context) error
}

// Config says what documents are made of.
type Config struct {
	Store  store.Documents
	Files  *local.Files
	Jobs   *jobs.Jobs
	Routes *route.Routes
	Purges Purges
	Object func(ctx context.Context, req cache.Request) (*cache.Object, error) // answers immutable objects
	Log    *slog.Logger
}

// Documents are those of one node.
type Documents struct {
	Config

	keeping work.KeyLock // by name: held to replace a document by a younger one
	naming  work.KeyLock // by module: held to add to its list

	mu        sync.Mutex
	refreshes map[key]*conversation
	troubled  map[string]time.Time // whose refresh failed: not again before
	renewed   map[string]uint64    // the order under which they were asked for last
}

// New returns the documents of a node.
func New(cfg Config) *Documents {
	return &Documents{
		Config: cfg, refreshes: map[key]*conversation{}, troubled: map[string]time.Time{}, renewed: map[string]uint64{},
	}
}

// answer is a document as it is served. One without Fetched was made from versions that are held.
type answer struct {
	store.Document

	source cache.Source
	stale  bool
}

// Get answers list, latest and queries, without what is purged.
func (d *Documents) Get(ctx context.Context, req cache.Request) (*cache.Object, error) {
	a, err := d.unpurged(ctx, req)
	if leftToCaller(req.Target, err) && req.Mode != cache.Coordinate {
		a, err = d.nextLatest(ctx, req, err)
	}
	if reason := cache.ReasonOf(err); req.Target.Kind == target.Latest && req.Mode != cache.Coordinate && req.Mode != cache.Peek &&
		(err == nil || reason.Absent()) {
		a, err = d.laterLatest(ctx, req, a, err)
	}
	if err != nil {
		return nil, err
	}
	d.Jobs.Metrics.Answered(req.Target.Kind, a.source)
	obj := d.Files.Object(req.Target, local.Small{Data: a.Body}, a.source)
	obj.Stale = a.stale
	if !a.Fetched.IsZero() {
		obj.Age = max(0, time.Since(a.Fetched))
		// Then we are to be asked again, as there is something newer soon after.
		obj.TTL = max(refreshAfter-obj.Age, min(askAgain, FreshFor-obj.Age), 0)
	}
	return obj, nil
}

// unpurged returns the answer without purged versions, or that it is about one.
func (d *Documents) unpurged(ctx context.Context, req cache.Request) (answer, error) {
	t := req.Target
	a, err := d.find(ctx, req)
	if err == nil {
		err = d.Purges.Check(t.String()) // meanwhile
	}
	if err != nil {
		return answer{}, err
	}
	a.Body, err = purged.Filter(d.Purges, t, a.Body)
	return a, err
}

// leftToCaller reports whether err only says that upstream's @latest is purged.
// The next version may lie in the region that asks, where a coordinator elsewhere does not
// look, so that it is for the caller to find it.
func leftToCaller(t target.Target, err error) bool {
	return t.Kind == target.Latest && cache.ReasonOf(err) == cache.Purged
}

// nextLatest answers @latest where upstream's is purged: by the newest version of the list
// that is not, and whose .info can be had. Without one the answer is cause.
func (d *Documents) nextLatest(ctx context.Context, req cache.Request, cause error) (answer, error) {
	var err error
	if req.Target, err = target.ForModule(req.Target.Path, target.List); err != nil {
		return answer{}, cause
	}
	a, err := d.unpurged(ctx, req)
	versions := strings.Fields(string(a.Body))
	if err != nil || len(versions) == 0 {
		return answer{}, cause
	}
	req.Whole = true
	if req.Target, err = target.ForVersion(module.Version{Path: req.Target.Path, Version: newest(versions)}, target.Info); err != nil {
		return answer{}, cause
	}
	info, err := d.Object(ctx, req)
	if err == nil {
		a.Body, err = local.ReadAll(info)
	}
	return a, err
}

// find returns the answer. One that is stale may lack what has come to the archive since.
func (d *Documents) find(ctx context.Context, req cache.Request) (answer, error) {
	a, err := d.known(ctx, req)
	if err != nil || !a.stale || a.Fetched.IsZero() || req.Mode == cache.Peek {
		return a, err
	}
	if body := d.withArchived(ctx, req.Target, a.Body, nil); !bytes.Equal(body, a.Body) {
		a.Body = body
		if ordered := d.Jobs.Orders.Latest(req.Target.Path).Given; ordered.After(a.Fetched) { // or gateways would take it for older
			a.Fetched = ordered
		}
	}
	return a, nil
}

// known answers from the disk, by a refresh, or from what is known without upstream.
func (d *Documents) known(ctx context.Context, req cache.Request) (answer, error) {
	t := req.Target
	doc := d.stored(ctx, t)
	fresh, have := d.isFresh(t, doc), d.isGood(doc)
	age := time.Since(doc.Fetched)
	mayAsk := route.MayFill(req.Mode) && !d.Routes.Sealed()
	failed, justNow := d.trouble(t)
	switch {
	case fresh && (age < refreshAfter || !mayAsk || justNow):
		return answer{doc, cache.Disk, false}, nil
	case req.Mode == cache.Peek && !have:
		return answer{}, fault.NotCached(t) // what is made from the versions here is no document
	case !mayAsk || justNow && age < staleOnError:
		return d.withoutUpstream(ctx, t, doc, nil)
	}
	if err := d.Jobs.Absence(t); err != nil {
		return d.withoutUpstream(ctx, t, doc, err)
	}
	r, started, err := d.refresh(ctx, t, doc, req.Mode == cache.Coordinate, d.Routes.Of(req))
	switch {
	case fresh && (r == nil || req.Mode != cache.Coordinate): // meanwhile
		return answer{doc, cache.Disk, false}, nil
	case err != nil:
		return d.withoutUpstream(ctx, t, doc, err)
	case d.await(ctx, t, r, patience(have, failed, age, req.Mode), req.Mode):
		return d.refreshed(ctx, t, doc, r, started)
	case ctx.Err() != nil:
		return answer{}, ctx.Err()
	case !doc.Fetched.IsZero():
		return answer{doc, cache.Disk, true}, nil
	case d.isPublished(ctx, t):
		return d.withoutUpstream(ctx, t, doc, nil)
	default: // as otherwise it would have ended
		return answer{}, fault.Unreadable(store.ErrDead)
	}
}

// await waits for a refresh, and only for a moment where the module is at home in the archive: that
// is asked again now and then, as it may be busy.
func (d *Documents) await(ctx context.Context, t target.Target, r *conversation, limit time.Duration, mode cache.Mode) bool {
	for pause := homeFor; mode != cache.Coordinate && pause < limit; pause *= 3 {
		if r.within(ctx, pause) {
			return true
		}
		if d.isPublished(ctx, t) {
			return false
		}
	}
	return r.within(ctx, limit)
}

// stored returns the document of t, the zero one where there is none.
func (d *Documents) stored(ctx context.Context, t target.Target) store.Document {
	defer local.AtDisk(ctx)()
	doc, err := d.Store.Document(t.String())
	if err == nil {
		return doc
	}
	if !errors.Is(err, fs.ErrNotExist) {
		d.Log.ErrorContext(ctx, "reading a document", "key", t.String(), "err", err)
	}
	return store.Document{}
}

// patience returns how long to wait for a refresh. A node that asks has something old
// itself, or has nothing and waits. A host that is down costs the first client a moment,
// and the next ones nothing.
func patience(have, failed bool, age time.Duration, mode cache.Mode) time.Duration {
	switch {
	case !have || mode == cache.Coordinate:
		return 2 * refreshTimeout
	case failed:
		return 0
	case age >= 0 && age < FreshFor+staleWhile:
		return lateFor
	default:
		return laterFor
	}
}

// refreshed answers with what a refresh has brought.
func (d *Documents) refreshed(ctx context.Context, t target.Target, old store.Document, r *conversation, started bool) (answer, error) {
	source := cache.Inflight
	if started {
		source = r.source
	}
	switch {
	case cache.ReasonOf(r.err) == cache.NotCached: // no node could ask upstream
		a, err := d.withoutUpstream(ctx, t, old, nil)
		if cache.ReasonOf(err) == cache.NotCached {
			err = r.err // which says why
		}
		return a, err
	case r.err != nil:
		return d.withoutUpstream(ctx, t, old, r.err)
	case r.doc.Fetched.IsZero() && d.isGood(old):
		return answer{old, cache.Disk, true}, nil
	default:
		return answer{r.doc, source, r.stale}, nil
	}
}

// isGood reports whether doc may be served when there is no newer one.
func (d *Documents) isGood(doc store.Document) bool {
	return !doc.Fetched.IsZero() && (d.Routes.Upstream.Offline() || time.Since(doc.Fetched) < staleOnError)
}

// withoutUpstream answers from what is known: the last good document for a
// week, then the versions that are held. cause is upstream's failure, nil where
// upstream was not asked. That upstream says "absent" ends a query and a
// latest, but not the list of a module whose versions are held: builds go on.
//
// The archive, which has versions that neither upstream nor this node has any more, is asked
// like the versions that are held.
func (d *Documents) withoutUpstream(ctx context.Context, t target.Target, doc store.Document, cause error) (answer, error) {
	reason := cache.ReasonOf(cause)
	if reason == cache.Purged {
		return answer{}, cause
	}
	var archived []byte
	archive := d.readArchived(ctx, t, &archived)
	hasUpstream := cause != nil && reason != cache.NotCached
	if archive.Err != nil && !d.isGood(doc) { // the versions on this node may be only some of them
		archive.Insist(ctx, hasUpstream)
	}
	if cause != nil && reason.Absent() && archive.Absent(ctx, hasUpstream) && (t.Kind != target.List || len(d.versions(ctx, t)) == 0) {
		return answer{}, cause
	}
	if d.isGood(doc) {
		if t.Kind == target.List {
			doc.Body = d.withHeld(ctx, t, doc.Body)
		}
		return answer{doc, cache.Disk, true}, nil
	}
	held := d.fromVersions(ctx, t)
	switch {
	case archived != nil && (held == nil || t.Kind == target.Latest && newest([]string{target.VersionOf(held), target.VersionOf(archived)}) == target.VersionOf(archived)):
		return answer{store.Document{Body: archived}, cache.Archive, true}, nil
	case archived != nil && t.Kind == target.List:
		return answer{store.Document{Body: union(held, archived)}, cache.Archive, true}, nil
	case held != nil:
		return answer{store.Document{Body: held}, cache.Disk, true}, nil
	}
	switch {
	case (cause == nil || reason.Absent()) && !archive.Absent(ctx, hasUpstream):
		return answer{}, archive.Failure()
	case cause != nil:
		return answer{}, cause
	case d.Routes.Upstream.Offline():
		return answer{}, fault.Offline(t)
	default:
		return answer{}, fault.NotCached(t)
	}
}
