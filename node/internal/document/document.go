// Package document serves mutable module data: version lists, @latest and queries.
//
// Each response is cached as a document, which is fresh for one minute. After that it is served
// stale if a refresh is slow, and for up to a week if upstream fails. If there is no document, or
// upstream is disabled or no longer has the module, package resolve computes the response from the
// available versions.
package document

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/modules/resolve"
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
	FreshFor             = time.Minute
	refreshAfter         = 45 * time.Second // asked for anew, behind the caller, so that it is seldom older than FreshFor
	shortTTL             = time.Second      // meanwhile
	staleWhileRevalidate = 10 * time.Minute // served when a refresh takes longer than a moment
	staleOnError         = 7 * 24 * time.Hour
)

// Purges tell what operators have removed; a *purge.Keeper does. The store must refuse
// the same.
type Purges interface {
	resolve.Rules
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

	Inventories Inventories // may be nil
	Regions     Regions     // may be nil
}

// Documents are those of one node.
type Documents struct {
	Config

	replaceLock work.KeyLock // by name: held to replace a document by a younger one
	listLock    work.KeyLock // by module: held to add to its list

	mu           sync.Mutex
	refreshes    map[key]*flight
	backoffUntil map[string]time.Time // whose refresh failed: not again before
	renewed      map[string]uint64    // the order under which they were asked for last
}

// New returns the documents of a node.
func New(cfg Config) *Documents {
	return &Documents{
		Config: cfg, refreshes: map[key]*flight{}, backoffUntil: map[string]time.Time{}, renewed: map[string]uint64{},
	}
}

// answer is a document as it is served. One without Fetched was resolved among the available versions.
type response struct {
	store.Document

	source cache.Source
	stale  bool
}

// Get answers list, latest and queries, without what is purged.
func (d *Documents) Get(ctx context.Context, req cache.Request) (*cache.Object, error) {
	a, err := d.getFiltered(ctx, req)
	if isPurgedLatest(req.Target, err) && req.Mode != cache.Coordinate {
		a, err = d.nextLatest(ctx, req, err)
	}
	if err != nil {
		return nil, err
	}
	if req.Target.Kind == target.Latest && !a.Fetched.IsZero() && req.Mode != cache.Coordinate && req.Mode != cache.Peek {
		a = d.supersede(ctx, req, a)
	}
	d.Jobs.Metrics.Answered(req.Target.Kind, a.source)
	obj := d.Files.Object(req.Target, local.Small{Data: a.Body}, a.source)
	obj.Stale = a.stale
	if a.Fetched.IsZero() && !a.stale {
		obj.TTL = shortTTL
	} else if !a.Fetched.IsZero() {
		obj.Age = max(0, time.Since(a.Fetched))
		obj.Stale = a.stale || obj.Age > FreshFor // it may have expired while supersede was waiting
		// Then we are to be asked again, as there is something newer soon after.
		obj.TTL = max(refreshAfter-obj.Age, min(shortTTL, FreshFor-obj.Age), 0)
	}
	return obj, nil
}

// unpurged returns the answer without purged versions, or that it is about one.
func (d *Documents) getFiltered(ctx context.Context, req cache.Request) (response, error) {
	t := req.Target
	a, err := d.getUnfiltered(ctx, req)
	if err == nil {
		err = d.Purges.Check(t.String()) // meanwhile
	}
	if err != nil {
		return response{}, err
	}
	a.Body, err = resolve.Filter(d.Purges, t, a.Body)
	return a, err
}

// find returns the answer, with purged versions.
func (d *Documents) getUnfiltered(ctx context.Context, req cache.Request) (response, error) {
	a, err := d.getOrRefresh(ctx, req)
	if err == nil && req.Target.Kind == target.List && a.stale && !a.Fetched.IsZero() && req.Mode != cache.Peek {
		a.Document = d.withAvailable(ctx, req.Target, a.Document)
	}
	return a, err
}

// known answers from the disk, by a refresh, or from what is known without upstream.
func (d *Documents) getOrRefresh(ctx context.Context, req cache.Request) (response, error) {
	t := req.Target
	doc := d.stored(ctx, t)
	fresh, usable := d.isFresh(t, doc), d.isUsable(doc)
	age := time.Since(doc.Fetched)
	mayFetch := route.MayFill(req.Mode) && !d.Routes.Isolated()
	failed, backingOff := d.backoffState(t)
	var offline error
	if req.Mode != cache.Peek && d.Routes.Upstream.Offline() {
		// Only a coordinator that has an upstream can confirm that the listed versions can be downloaded.
		fresh, offline = false, fault.Offline(t)
	}
	switch {
	case req.Scope == cache.Downloadable:
		return d.withoutUpstream(ctx, req, doc, fault.NotCached(t))
	case fresh && (age < refreshAfter || !mayFetch || backingOff):
		return response{doc, cache.Disk, false}, nil
	case req.Mode == cache.Peek && !usable:
		return response{}, fault.NotCached(t) // what is made from the versions here is no document
	case !mayFetch:
		return d.withoutUpstream(ctx, req, doc, offline)
	case backingOff && age < staleOnError:
		return d.withoutUpstream(ctx, req, doc, nil)
	}
	if err := d.Jobs.CachedNotFound(t); err != nil {
		return d.withoutUpstream(ctx, req, doc, err)
	}
	r, started, err := d.refresh(ctx, req, doc)
	switch {
	case fresh && (r == nil || req.Mode != cache.Coordinate): // meanwhile
		return response{doc, cache.Disk, false}, nil
	case err != nil:
		return d.withoutUpstream(ctx, req, doc, err)
	case d.await(ctx, t, r, refreshWait(usable, failed, age, req.Mode), req.Mode):
		return d.refreshed(ctx, req, doc, r, started)
	case ctx.Err() != nil:
		return response{}, ctx.Err()
	case offline != nil && !doc.Fetched.IsZero():
		return d.withoutUpstream(ctx, req, doc, offline)
	case !doc.Fetched.IsZero():
		return response{doc, cache.Disk, true}, nil
	case d.isPublished(ctx, t):
		return d.withoutUpstream(ctx, req, doc, nil)
	default: // as otherwise it would have ended
		return response{}, fault.Unreadable(store.ErrDead)
	}
}

// await waits for a refresh, and only for a moment where the module is at home in the archive: that
// is asked again now and then, as it may be busy.
func (d *Documents) await(ctx context.Context, t target.Target, r *flight, limit time.Duration, mode cache.Mode) bool {
	for pause := publishedWait; mode != cache.Coordinate && pause < limit; pause *= 3 {
		if r.wait(ctx, pause) {
			return true
		}
		if d.isPublished(ctx, t) {
			return false
		}
	}
	return r.wait(ctx, limit)
}

// stored returns the document of t, the zero one where there is none.
func (d *Documents) stored(ctx context.Context, t target.Target) store.Document {
	defer local.BeginDiskWait(ctx)()
	doc, err := d.Store.Document(t.String())
	if err == nil {
		return doc
	}
	if !errors.Is(err, fs.ErrNotExist) {
		d.Log.ErrorContext(ctx, "failed to read cached document", "key", t.String(), "err", err)
	}
	return store.Document{}
}

// patience returns how long to wait for a refresh. A node that asks has something old
// itself, or has nothing and waits. A host that is down costs the first client a moment,
// and the next ones nothing.
func refreshWait(usable, failed bool, age time.Duration, mode cache.Mode) time.Duration {
	switch {
	case !usable || mode == cache.Coordinate:
		return 2 * refreshTimeout
	case failed:
		return 0
	case age >= 0 && age < FreshFor+staleWhileRevalidate:
		return recentWait
	default:
		return oldWait
	}
}

// refreshed answers with what a refresh has brought.
func (d *Documents) refreshed(ctx context.Context, req cache.Request, old store.Document, r *flight, started bool) (response, error) {
	source := cache.Inflight
	if started {
		source = r.source
	}
	switch {
	case req.Mode == cache.Coordinate && cache.IsUnreachable(r.err): // the next coordinator may do better than a stale response
		return response{}, r.err
	case cache.ReasonOf(r.err) == cache.NotCached: // no node could ask upstream
		return d.withoutUpstream(ctx, req, d.stored(ctx, req.Target), r.err)
	case r.err != nil:
		return d.withoutUpstream(ctx, req, old, r.err)
	case r.doc.Fetched.IsZero() && r.stale && d.isUsable(old):
		return response{old, cache.Disk, true}, nil
	default:
		return response{r.doc, source, r.stale}, nil
	}
}

// isGood reports whether doc may be served when there is no newer one.
func (d *Documents) isUsable(doc store.Document) bool {
	return !doc.Fetched.IsZero() && (d.Routes.Upstream.Offline() || time.Since(doc.Fetched) < staleOnError)
}
