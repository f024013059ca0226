package gateway

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

// staleFor is how long a stale copy is served before the Cache is asked again.
const staleTTL = time.Second

// entry is an object in memory with its headers, ready to be sent many times.
// Except for unclaimed and filtered, it never changes once another goroutine can see it.
type entry struct {
	target target.Target
	header header
	sha256 [32]byte
	body   []byte

	// Of what is mutable: when upstream said so (zero for what is immutable),
	// until when that may be repeated without asking, whether it is served
	// beyond its time, and whether its age is unknown.
	fetched    time.Time
	freshUntil time.Time
	stale      bool
	undated    bool
	refreshSeq uint64 // number of the latest order to refresh the module when it was asked for

	private    bool
	unverified bool // it is for the requests of its flight, and not to be kept

	filtered *lastFiltered // nil for immutable objects

	// unclaimed is true from a prefetch until the first hit, and nil for other entries.
	unclaimed *atomic.Bool
}

// claim reports whether this is the first hit on a prefetched entry.
func (e *entry) claim() bool {
	return e.unclaimed != nil && e.unclaimed.Load() && e.unclaimed.Swap(false)
}

var errDigest = errors.New("object content does not match its digest")

// readEntry reads Body of obj, up to limit bytes, and checks it against the digest in obj.
func readEntry(t target.Target, obj *cache.Object, private bool, limit int64) (*entry, error) {
	now := time.Now() // of which obj tells the age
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
	e := &entry{target: t, header: newHeader(t.Kind, &complete, private), sha256: digest, body: body, private: private, unverified: obj.Unverified}
	e.header.ranges = true
	if !t.Kind.Immutable() {
		e.fetched, e.freshUntil, e.stale = now.Add(-obj.Age), now.Add(freshFor(obj)), obj.Stale
		// Stale and of no age is what was put together from what is held.
		e.undated = obj.Stale && obj.Age == 0
		e.filtered = new(lastFiltered)
	}
	return e, nil
}

// freshFor is how long a mutable answer may be repeated without asking the
// Cache. Its age is off its TTL already.
func freshFor(obj *cache.Object) time.Duration {
	if obj.Stale {
		return staleTTL
	}
	return max(0, obj.TTL)
}

// origin describes e as answered from memory.
func (e *entry) origin() origin {
	if e.stale {
		return originOf(&cache.Object{Source: cache.Memory, Stale: true})
	}
	return origins[cache.Memory]
}

// newerThan reports whether upstream said e after it said other. Whatever has a
// date is newer than what has none.
func (e *entry) newerThan(other *entry) bool {
	if e.undated || other.undated {
		return !e.undated
	}
	return e.fetched.After(other.fetched)
}

// extends reports whether e is a list assembled from cached and archived versions that names all
// versions of other. It has no date, but may include versions published since.
func (e *entry) extends(other *entry) bool {
	if !e.undated || e.target.Kind != target.List {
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

// again returns e as it is served beyond its time.
func (e *entry) asStale(now time.Time) *entry {
	copied := *e
	copied.stale, copied.freshUntil = true, now.Add(staleTTL)
	return &copied
}

// serve answers with e, which came from o.
func (e *entry) serve(x *exchange, o origin) {
	x.setOrigin(o)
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

// remembered returns what memory holds of name and may still say now.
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

// fly asks the Cache for all requests of a flight and keeps what it answers. A nil entry
// says that the object is too large to be shared.
func (g *Gateway) loadShared(ctx context.Context, req cache.Request) (e *entry, o origin, err error) {
	defer work.Recover(ctx, g.log, "reading from the cache", &err)
	if req.Scope != cache.AllVersions { // memory has only the unrestricted answers
		return g.load(ctx, req)
	}
	// The flight before this one may have ended since memory was looked at.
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

// load asks the Cache and reads what it answers.
func (g *Gateway) load(ctx context.Context, req cache.Request) (*entry, origin, error) {
	obj, err := g.get(ctx, req)
	if err != nil {
		return nil, origin{}, err
	}
	defer obj.Body.Close()
	e, err := g.readSmall(req.Target, obj)
	if e == nil && err == nil {
		return nil, origin{}, nil
	}
	o := originOf(obj)
	// A list may have been revalidated rather than transferred.
	if e != nil && req.Target.Kind.Immutable() && startedFetch(obj) {
		o.fetchedBytes = int64(len(e.body))
	}
	return e, o, err
}

// readSmall reads an object other than a zip. A nil entry without an error means that the object
// is too large for memory.
func (g *Gateway) readSmall(t target.Target, obj *cache.Object) (e *entry, err error) {
	if err = g.removePurged(t, obj); err == nil {
		e, err = readEntry(t, obj, g.isPrivate(t), cache.MaxText)
	}
	if errors.Is(err, cache.ErrLong) {
		err = nil
	}
	return e, err
}

// newest keeps and returns the newer of what memory and the Cache say of a
// mutable target, and what memory says while the Cache is in trouble.
func (g *Gateway) keepNewest(req cache.Request, e *entry, o origin, err error) (*entry, origin, error) {
	g.newestMu.Lock()
	defer g.newestMu.Unlock()
	now := time.Now()
	cached := g.mutable.get(req.Target.String())
	switch {
	case err != nil:
		if cached == nil || !allowsStale(err) || now.Sub(cached.fetched) > cache.MaxStale {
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
	if !g.namesPurged(e) { // else it was asked for before the purge
		g.mutable.put(e)
	}
	return e, o, nil
}

// excusable reports whether err is about the Cache's state and not about the
// object, so that an older answer is better than none.
func allowsStale(err error) bool {
	switch cache.ReasonOf(err) {
	case cache.Busy, cache.Broken, cache.Slow, cache.NotCached:
		return true
	default:
		return false
	}
}
