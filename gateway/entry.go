package gateway

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

// staleTTL is how long a stale response is served from memory before the Cache is tried again.
const staleTTL = time.Second

// entry is an object in memory with its precomputed headers. Once another goroutine can see an
// entry e, only *e.unclaimed, *e.filtered and *e.recheckAt may change.
type entry struct {
	target target.Target
	header header
	sha256 [32]byte
	h1     string // the go.sum hash of a zip or go.mod
	body   []byte

	// These fields apply only to mutable objects: fetched is the time of the upstream response,
	// stale is set if the response is past its TTL, and undated is set if its age is unknown.
	fetched    time.Time
	freshUntil time.Time
	stale      bool
	undated    bool
	refreshSeq uint64 // number of the module's latest refresh order at the time of the request

	private    bool
	unverified bool // if set, the entry is served to the requests of its flight but never cached

	filtered *lastFiltered // recent results of applying the rules to this entry; nil for immutable objects

	// unclaimed is non-nil only for a prefetched entry. Its value is true if the prefetch had to
	// fetch the object from upstream or the archive and the entry has had no hit yet.
	unclaimed   *atomic.Bool
	recheckAt   *atomic.Pointer[time.Time] // when the next recheck is due; nil unless the entry is a file of a version
	replaceable bool                       // the nodes may replace the content
}

// claim reports whether this is the first hit on an entry that readahead had to fetch.
func (e *entry) claim() bool {
	return e.unclaimed != nil && e.unclaimed.Load() && e.unclaimed.Swap(false)
}

var errDigest = errors.New("object content does not match its digest")

// readEntry reads obj.Body and checks its digest, if known. It returns cacheapi.ErrLong if the body
// exceeds limit bytes.
func readEntry(t target.Target, obj *cacheapi.Object, private bool, limit int64) (*entry, error) {
	now := time.Now() // obj.Age and obj.TTL are relative to this time
	body, err := obj.ReadAll(limit)
	if err != nil {
		return nil, err
	}
	digest := sha256.Sum256(body)
	if obj.SHA256 != ([32]byte{}) && obj.SHA256 != digest {
		return nil, errDigest
	}
	complete := *obj
	complete.Size, complete.SHA256 = int64(len(body)), digest
	if complete.ModTime.IsZero() {
		complete.ModTime = now
	}
	private = private || obj.Private
	e := &entry{target: t, header: newHeader(t.Kind, &complete, private), sha256: digest, h1: obj.H1, body: body, private: private, unverified: obj.Unverified}
	e.header.ranges = true
	if t.Kind.Immutable() && !t.Kind.Sumdb() {
		_, verified := obj.Proof()
		e.replaceable = !verified && t.Kind != target.Info
		e.recheckAt = new(atomic.Pointer[time.Time])
		e.recheckAt.Store(new(now.Add(recheckInterval)))
	}
	if !t.Kind.Immutable() {
		e.fetched = now.Add(-obj.Age)
		e.freshUntil = now.Add(freshFor(obj))
		e.stale = obj.Stale
		// A stale response without an age was assembled from cached versions.
		e.undated = obj.Stale && obj.Age == 0
		e.filtered = new(lastFiltered)
	}
	return e, nil
}

// freshFor returns how much longer the memory cache may serve obj. obj.TTL is the time left.
func freshFor(obj *cacheapi.Object) time.Duration {
	if obj.Stale {
		return staleTTL
	}
	return max(0, obj.TTL)
}

func (e *entry) origin() origin {
	if e.stale {
		return originOf(&cacheapi.Object{Source: cacheapi.Memory, Stale: true})
	}
	return origins[cacheapi.Memory]
}

// newerThan reports whether e was fetched later than the other entry. Undated entries are oldest.
func (e *entry) newerThan(other *entry) bool {
	if e.undated || other.undated {
		return !e.undated
	}
	return e.fetched.After(other.fetched)
}

// extends reports whether e is a list that has every version in the other list, and is either undated (built from cached and
// archived versions) or the same response of the source. If so, e may also have versions that were stored later.
func (e *entry) extends(other *entry) bool {
	isSameResponse := other.fetched.Sub(e.fetched) < time.Second // the times include the delays between members
	if (!e.undated && !isSameResponse) || e.target.Kind != target.List {
		return false
	}
	versions := slices.Sorted(target.Versions(e.body))
	for version := range target.Versions(other.body) {
		if _, found := slices.BinarySearch(versions, version); !found {
			return false
		}
	}
	return true
}

func (e *entry) asStale(now time.Time) *entry {
	copied := *e
	copied.stale, copied.freshUntil = true, now.Add(staleTTL)
	return &copied
}

func (e *entry) serve(x *exchange, o origin) {
	x.setOrigin(o)
	x.size = int64(len(e.body))
	h := x.Header()
	e.header.set(h)
	if !e.fetched.IsZero() {
		setAge(h, time.Since(e.fetched))
	}
	if hasRangeOrCondition(x.r.Header) {
		x.serveContent(&e.header, bytes.NewReader(e.body))
		return
	}
	e.header.setWhole(h)
	if x.r.Method == http.MethodHead || len(e.body) == 0 {
		x.WriteHeader(http.StatusOK)
		return
	}
	if _, err := x.Write(e.body); err != nil {
		x.abort(err)
	}
}

// freshEntry returns name's entry in memory, or nil if it is missing, expired or invalidated.
func (g *Gateway) freshEntry(name string, now time.Time) *entry {
	if e := g.immutable.get(name); e != nil {
		return e
	}
	e := g.mutable.get(name)
	if e == nil || !now.Before(e.freshUntil) || e.refreshSeq < g.cfg.Refreshes.Latest(e.target.Path).Number {
		return nil
	}
	return e
}

// loadShared loads an object for all requests of a flight, and keeps it in memory if it is
// cacheable. A nil entry without an error means that the object is too large to share.
func (g *Gateway) loadShared(ctx context.Context, req cacheapi.Request) (e *entry, o origin, err error) {
	defer work.Recover(ctx, g.log, "reading from the cache", &err)
	if req.Scope != cacheapi.AllVersions { // the memory cache has only responses for AllVersions
		return g.load(ctx, req)
	}
	// The previous flight may have finished since the caller checked the memory cache.
	if e := g.freshEntry(req.Target.String(), time.Now()); e != nil {
		return e, e.origin(), nil
	}
	e, o, err = g.load(ctx, req)
	if !req.Target.Kind.Immutable() {
		return g.keepNewest(req, e, o, err)
	}
	if err == nil && e != nil && !e.unverified {
		g.immutable.put(e)
	}
	return e, o, err
}

// load reads a small object from the Cache. If it is too large, the entry and error are both nil.
func (g *Gateway) load(ctx context.Context, req cacheapi.Request) (*entry, origin, error) {
	obj, err := g.get(ctx, req)
	if err != nil {
		return nil, origin{}, err
	}
	defer obj.Body.Close()
	e, err := g.readSmall(req.Target, obj)
	if e == nil && err == nil {
		return nil, origin{}, nil
	}
	if pkgpath.Possible(req.Target) {
		g.noteParents(req.Target)
	}
	o := originOf(obj)
	// Count only immutable files, because a list may have been revalidated, not transferred.
	if e != nil && req.Target.Kind.Immutable() && startedFetch(obj) {
		o.fetchedBytes = int64(len(e.body))
	}
	return e, o, err
}

// readSmall reads obj, which must not be a zip. It returns nil, nil if obj exceeds cacheapi.MaxText.
func (g *Gateway) readSmall(t target.Target, obj *cacheapi.Object) (e *entry, err error) {
	if err = g.removePurged(t, obj); err == nil {
		e, err = readEntry(t, obj, g.isPrivate(t), cacheapi.MaxText)
	}
	if errors.Is(err, cacheapi.ErrLong) {
		err = nil
	}
	return e, err
}

// keepNewest caches and returns the newer of e and the memory cache's entry for a mutable target.
// If loading e failed and allowsStale(err) is true, it returns the cached entry marked as stale,
// unless that entry is older than cacheapi.MaxStale.
func (g *Gateway) keepNewest(req cacheapi.Request, e *entry, o origin, err error) (*entry, origin, error) {
	g.newestMu.Lock()
	defer g.newestMu.Unlock()
	now := time.Now()
	cached := g.mutable.get(req.Target.String())
	switch {
	case err != nil:
		if cached == nil || !allowsStale(err) || now.Sub(cached.fetched) > cacheapi.MaxStale {
			return nil, o, err
		}
		e = cached.asStale(now)
		o = e.origin()
	case e == nil:
		return nil, o, nil
	case cached == nil || !cached.newerThan(e):
	case cached.sha256 == e.sha256, e.extends(cached):
		e.fetched, e.undated = cached.fetched, cached.undated
	default:
		e = cached.asStale(now)
		o = e.origin()
	}
	e.refreshSeq = req.Refresh
	if cached != nil {
		e.filtered = cached.filtered
	}
	if !g.namesPurged(e) { // a purge may have happened during the request
		g.mutable.put(e)
	}
	return e, o, nil
}

// expireListWithout makes the next request for the list of zip's module go to a node, if the list in memory lacks
// that version. Otherwise @latest could downgrade a tag that was just fetched by name.
func (g *Gateway) expireListWithout(zip target.Target) {
	escapedPath, _, _ := strings.Cut(zip.String(), "/@v/")
	g.newestMu.Lock()
	defer g.newestMu.Unlock()
	list := g.mutable.get(escapedPath + "/@v/list")
	if list != nil && time.Now().Before(list.freshUntil) && !slices.Contains(slices.Collect(target.Versions(list.body)), zip.Version) {
		expired := *list
		expired.freshUntil = time.Time{}
		g.mutable.put(&expired)
	}
}

// allowsStale reports whether a stale response may replace err: a transient failure, NotCached or an assumed absence.
func allowsStale(err error) bool {
	switch cacheapi.ReasonOf(err) {
	case cacheapi.Busy, cacheapi.Broken, cacheapi.Slow, cacheapi.NotCached:
		return true
	default:
		return cacheapi.Details(err).Assumed
	}
}
