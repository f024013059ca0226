// Package document serves mutable module data: version lists, @latest and queries.
//
// Each response is cached as a document, which is fresh for a minute, although that of a private module from
// version control is checked earlier (early.go). While its source fails, the last
// document is served stale, however old it is. Only if upstream is disabled or lacks the module is
// the response resolved among the stored files, by package resolve.
//
// During an outage, a request without a last response normally fails. The stored versions are only those that
// projects happen to require, so a list of them would make go get silently select an old one.
//
// The package decides how long a client waits for a source that fails or hangs, and keeps cached, archived
// and published versions in a list that upstream returns without them.
//
// Searching all regions for such versions would slow down every list, so a node does that only if its module index
// has one that upstream lacks, or is incomplete. A prefetched list is discarded unless a client requests it within
// seconds, because it could otherwise hide a new tag for a minute.
//
// # Lookups at a throttled source
//
// To resolve golang.org/x/tools/gopls@v0.16.2, the go command also requests that version of golang.org/x/tools,
// golang.org/x and golang.org, and ignores their errors. Such a request fails early if a stored module below the path can
// answer the same query, and nothing suggests that the path itself can (lookup.go).
//
// That is wrong if the request was for an uncached module at that path. Without an exact version, this happens only if the
// cluster has never seen the module. With one, the stored module must have the same version without requiring it, and if
// the cluster knows the uncached module, its saved list must rule the version out.
//
// All other requests wait, because a command may depend on them. They include some that the go command could do without:
//
//   - The list of a stored module, if package completion has not saved it yet, or a webhook has outdated it in the last minute.
//   - The .info of a stored version that has not been fetched yet, as with --readahead off.
//   - A version of the module above a nested module, if it may exist: its saved list has it or is too old to rule it out,
//     there is no saved list, the nested module requires it, or it is a pseudo-version.
package document

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/completion"
	"github.com/ringmod/ringmod/internal/modules/content"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/lru"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/jobs"
	"github.com/ringmod/ringmod/node/local"
	"github.com/ringmod/ringmod/node/route"
)

// Age limits of documents.
const (
	FreshFor     = time.Minute
	refreshAfter = 45 * time.Second // age that triggers a background refresh, so that a document rarely gets older than FreshFor
	shortTTL     = time.Second      // TTL of a response that is being refreshed or was resolved locally
)

// Purges reports the modules and versions that operators have purged. *purge.Keeper implements it.
// The node's store must also reject the purged objects.
type Purges interface {
	resolve.Rules
	// Wait blocks until the purges are sufficiently up to date to serve requests.
	Wait(ctx context.Context) error
}

// Config holds the dependencies of Documents.
type Config struct {
	Store  store.Documents
	Files  *local.Files
	Jobs   *jobs.Jobs
	Routes *route.Routes
	Purges Purges
	Object func(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) // serves immutable objects
	Log    *slog.Logger

	Inventories Inventories // may be nil
	Regions     Regions     // may be nil
	Hangs       Hangs       // may be nil
	Archived    *Archived   // may be nil
	// IndexedBelow, if set, reports whether the module index has a module below a path.
	IndexedBelow func(path string) bool
	// ModulesBelow, if set, lists those modules.
	ModulesBelow func(path string) []string
	// Records, if set, has the hashes of the private files that clients have made permanent.
	Records content.Records
	Pacer   *completion.Pacer
	// IsDirect and RepositoryOf are as in node.Config. They are used only for private modules.
	IsDirect     func(path string) bool
	RepositoryOf func(ctx context.Context, path string) string
	// Listed is called with the list of a stored module after a request to its source. It must not block.
	Listed func(list target.Target)
}

// Documents serves and refreshes the documents of one node.
type Documents struct {
	Config

	replaceLock work.KeyLock // per document; held while replacing it
	listLock    work.KeyLock // per module; held while adding a version to its list
	keepLock    work.KeyLock // per document; held while fetching it in the background

	zips            pkgpath.Zips
	importRefreshes lru.Cache[string, time.Time]   // by module: when Name last requested its list
	compared        lru.Cache[string, time.Time]   // by document: when newest last asked the other nodes
	searches        lru.Cache[string, search]      // by module
	earlyChecks     lru.Cache[string, *earlyCheck] // by document
	earlyPauses     *earlyPauses
	mu              sync.Mutex
	refreshes       map[key]*flight
	unclaimed       map[string]*prefetched
	failures        map[string]failure // of the documents whose last refresh failed
	renewed         map[string]uint64  // by document: sequence number of the newest refresh order that preceded its last fetch
}

// New returns a Documents for cfg.
func New(cfg Config) *Documents {
	importRefreshes := lru.New[string, time.Time](maxImportRefreshes)
	compared := lru.New[string, time.Time](maxCompared)
	searches := lru.New[string, search](maxSearches)
	return &Documents{
		Config: cfg, zips: pkgpath.Zips{Log: cfg.Log}, importRefreshes: importRefreshes, compared: compared, searches: searches, unclaimed: map[string]*prefetched{},
		refreshes: map[key]*flight{}, failures: map[string]failure{}, renewed: map[string]uint64{},
		earlyChecks: lru.New[string, *earlyCheck](maxEarlyChecks), earlyPauses: newEarlyPauses(),
	}
}

// response is a document as served.
type response struct {
	document

	source cacheapi.Source
	stale  bool
}

// Get serves a list, @latest or query, omitting purged versions.
func (d *Documents) Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	if req.Target.IsProvisional() && req.Mode != cacheapi.Peek {
		return nil, &cacheapi.Error{Reason: cacheapi.NotFound, Text: "no such branch, tag or commit: " + req.Target.Version}
	}
	a, err := d.getFiltered(ctx, req)
	forClient := req.Mode != cacheapi.Coordinate && !req.IsPrefetch()
	if isPurgedLatest(req.Target, err) && forClient {
		a, err = d.nextLatest(ctx, req, err)
	}
	if err != nil {
		return nil, err
	}
	isUpstreamLatest := req.Target.Kind == target.Latest && a.isSaved()
	if isUpstreamLatest && forClient && req.Mode != cacheapi.Peek {
		a = d.supersede(ctx, req, a)
	}
	d.Jobs.Metrics.Answered(req.Target.Kind, a.source)
	return d.object(req.Target, a), nil
}

func (d *Documents) object(t target.Target, a response) *cacheapi.Object {
	obj := d.Files.Object(t, local.Small{Data: a.Body}, a.source)
	obj.Stale = a.stale
	if a.origin == computed && !a.stale {
		obj.TTL = shortTTL
	} else if a.isSaved() {
		obj.Age = max(0, time.Since(a.encode().Fetched))
		obj.Stale = a.stale || obj.Age > FreshFor // the document may have expired while d.supersede was waiting
		// The TTL ends when the background refresh is due. Older documents get at most shortTTL.
		obj.TTL = max(refreshAfter-obj.Age, min(shortTTL, FreshFor-obj.Age), 0)
		if a.origin == fromSource && d.followsPushes(t, a.Source) {
			obj.TTL = min(obj.TTL, d.untilEarlyCheck(t, a.Fetched))
		}
	}
	return obj
}

// getFiltered returns the document for req without purged versions. It fails if the module or the
// selected version is purged.
func (d *Documents) getFiltered(ctx context.Context, req cacheapi.Request) (a response, err error) {
	switch {
	case req.IsPrefetch():
		a, err = d.prefetch(ctx, req)
	case req.Mode == cacheapi.Peek:
		a, err = d.peek(ctx, req)
	default:
		a, err = d.getOrRefresh(ctx, req)
	}
	if err != nil {
		return response{}, err
	}
	return d.forCaller(ctx, req, a)
}

// forCaller removes the purged versions from a. Unless another node is the caller, it adds the local versions to a source's list.
func (d *Documents) forCaller(ctx context.Context, req cacheapi.Request, a response) (_ response, err error) {
	t := req.Target
	forNode := req.Mode == cacheapi.Coordinate || req.Mode == cacheapi.Peek
	if t.Kind == target.List && a.isSaved() && !forNode {
		a.Body = withLocal(a.Body, d.localVersions(ctx, t, a))
	}
	if err := d.Purges.Check(t.String()); err != nil { // the target may have been purged in the meantime
		return response{}, err
	}
	a.Body, err = resolve.Filter(d.Purges, t, a.Body)
	return a, err
}

// peek returns the stored document. Peers accept no locally resolved response, but replicate a sourceless list.
func (d *Documents) peek(ctx context.Context, req cacheapi.Request) (response, error) {
	doc := d.stored(ctx, req.Target)
	if d.isUsable(doc) || (req.Hops > 0 && doc.origin == sourceless) {
		return response{doc, cacheapi.Disk, !d.isFresh(req.Target, doc)}, nil
	}
	return response{}, fault.NotCached(req.Target)
}

// getOrRefresh returns the stored document, a refreshed one, or one resolved without upstream.
func (d *Documents) getOrRefresh(ctx context.Context, req cacheapi.Request) (response, error) {
	t := req.Target
	mayFetch := route.MayFill(req.Mode) && !d.Routes.Isolated()
	d.RecheckMissing(ctx, req)
	doc := d.stored(ctx, t)
	if mayFetch {
		doc = d.afterEarlyCheck(ctx, req, doc)
	}
	fresh, usable := d.isFresh(t, doc), d.isUsable(doc)
	age := time.Since(doc.Fetched)
	_, backingOff := d.backoffState(t)
	var offline error
	if d.Routes.Upstream.Offline() {
		// An offline node never treats its stored document as fresh: only a coordinator with an
		// upstream can confirm that the listed versions can be downloaded.
		fresh, offline = false, fault.Offline(t)
	}
	refreshDue := age >= refreshAfter && mayFetch && !backingOff
	switch {
	case req.Scope == cacheapi.Downloadable:
		return d.withoutUpstream(ctx, req, doc, fault.NotCached(t))
	case fresh && !refreshDue:
		return response{doc, cacheapi.Disk, false}, nil
	case !mayFetch:
		return d.withoutUpstream(ctx, req, doc, offline)
	case backingOff && usable && doc.origin != sourceless:
		return d.withoutUpstream(ctx, req, doc, nil)
	}
	if err := d.Jobs.CachedNotFound(t); err != nil {
		return d.withoutUpstream(ctx, req, doc, err)
	}
	r, started, err := d.refresh(ctx, req, doc)
	switch {
	case fresh && (r == nil || req.Mode != cacheapi.Coordinate): // the refresh continues in the background
		return response{doc, cacheapi.Disk, false}, nil
	case err != nil:
		return d.withoutUpstream(ctx, req, doc, err)
	case d.await(ctx, t, r, refreshWait(req, usable, r), req.Mode):
		return d.refreshed(ctx, req, doc, r, started)
	case ctx.Err() != nil:
		return response{}, ctx.Err()
	case offline != nil && doc.isSaved():
		return d.withoutUpstream(ctx, req, doc, offline)
	case usable:
		return response{doc, cacheapi.Disk, true}, nil
	case d.isPublished(ctx, t):
		return d.withoutUpstream(ctx, req, doc, nil)
	default: // the wait timed out, or Abandon ended it after a disk failure
		return response{}, fault.Unreadable(store.ErrDead)
	}
}

// await waits up to limit for r and reports whether it finished. Except in Coordinate mode, it
// stops early if the module was added by 'ringmod publish'. It checks that repeatedly, because a
// busy archive may not respond the first time.
func (d *Documents) await(ctx context.Context, t target.Target, r *flight, limit time.Duration, mode cacheapi.Mode) bool {
	leave := r.op.Join(ctx)
	defer func() {
		if ctx.Err() == nil { // if this client gets a stale response, the next one should not
			r.op.Keep()
		}
		leave()
	}()
	for pause := publishedWait; mode != cacheapi.Coordinate && pause < limit; pause *= 3 {
		if r.waitFor(ctx, pause-r.waited.Elapsed()) {
			return true
		}
		if d.isPublished(ctx, t) {
			return false
		}
	}
	return r.wait(ctx, limit)
}

// stored returns the stored document for t, or the zero document.
func (d *Documents) stored(ctx context.Context, t target.Target) document {
	defer local.BeginDiskWait(ctx)()
	doc, err := d.Store.Document(t.String())
	if err == nil {
		return decode(doc)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		d.Log.ErrorContext(ctx, "failed to read cached document", "key", t.String(), "err", err)
	}
	return document{}
}

// refreshWait returns how long a request waits for r before it gets the stored document. A source that is
// merely slow is awaited, because the go command would silently select an outdated version. Another node
// has no use for this node's stale copy. See also DespiteOutage, which ends the wait for a source that hangs.
func refreshWait(req cacheapi.Request, usable bool, r *flight) time.Duration {
	isBranch := req.Target.Kind == target.Query && !resolve.CanQuery(req.Target.Version)
	switch {
	case !usable, req.Mode == cacheapi.Coordinate:
		return 2 * refreshTimeout
	case r.followsSlowFailure:
		return retryWait
	case isBranch, r.order > 0:
		return 2 * refreshTimeout
	default:
		return listWait
	}
}

// refreshed returns the result of the finished refresh r, or a fallback if it failed.
func (d *Documents) refreshed(ctx context.Context, req cacheapi.Request, old document, r *flight, started bool) (response, error) {
	source := cacheapi.Inflight
	if started {
		source = r.source
	}
	switch {
	case errors.Is(r.err, queuing.ErrDropped):
		return d.getOrRefresh(ctx, req)
	case errors.Is(r.err, jobs.ErrTooMany), errors.Is(r.err, fault.ErrStopping): // the source has not failed, so a fallback could hide a version
		return response{}, r.err
	case req.Mode == cacheapi.Coordinate && cacheapi.IsUnreachable(r.err): // fail, so that the calling node tries the next coordinator instead of getting a stale response
		return response{}, r.err
	case cacheapi.ReasonOf(r.err) == cacheapi.NotCached: // no node has an upstream
		return d.withoutUpstream(ctx, req, d.stored(ctx, req.Target), r.err)
	case r.err != nil:
		return d.withoutUpstream(ctx, req, old, r.err)
	case r.doc.origin == computed && r.stale && d.isUsable(old):
		return response{old, cacheapi.Disk, true}, nil
	default:
		return response{r.doc, source, r.stale}, nil
	}
}

// isUsable reports whether doc may be served when there is no newer one.
func (d *Documents) isUsable(doc document) bool {
	if doc.origin == sourceless {
		return d.Routes.Upstream.Offline() && len(doc.Body) > 0
	}
	return doc.origin == fromSource
}
