package gateway

import (
	"context"
	"crypto/sha256"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/gateway/selection"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/target"
)

// maxFiltered is the size in bytes of the largest object that readLarge accepts.
const maxFiltered = 16 << 20

// staleAgesWait is how long a stale list waits for the ages of all its versions.
const staleAgesWait = 2 * time.Second

// filters reports whether t is a list, @latest or query that must go through serveFiltered.
func (g *Gateway) filters(t target.Target, res resource) bool {
	switch {
	case t.Kind == target.List, t.Kind == target.Latest, t.Kind == target.Query && resolve.IsRange(t.Version):
		if res.minAge > 0 {
			return true
		}
		return g.cfg.Policy != nil && g.cfg.Policy.Applies(t.Path)
	case t.Kind == target.Query:
		return res.minAge > 0 && !resolve.IsPin(t.Version)
	default:
		return false
	}
}

// serveFiltered serves a list, @latest or query without the versions that the policy hides. The
// memory cache has the unfiltered response, so a change of rules or ages applies immediately.
func (g *Gateway) serveFiltered(x *exchange, res resource) {
	if g.cfg.Policy == nil {
		x.reject(http.StatusNotImplemented, "this gateway cannot determine the age of versions; remove "+agePrefix+"DURATION from GOPROXY")
		return
	}
	q := g.trackRequest(x, res.mode, nil)
	e, o, err := g.read(x.fetchContext(), x.target, res.mode)
	if err == nil {
		x.private = x.private || e.private
		e, o, err = g.filterOrStale(x, res, e, o)
	}
	trackResponse(q, x.target, e, o, err)
	if err != nil {
		x.fail(err)
		return
	}
	g.serveEntry(x, e, o)
}

// filterOrStale removes the hidden versions from source. If a version's age or go.mod is
// unavailable, it falls back to the last unexpired result for the same generation and minimum
// age, marked as stale.
func (g *Gateway) filterOrStale(x *exchange, res resource, source *entry, o origin) (*entry, origin, error) {
	last := filtered{minAge: res.minAge, generation: g.cfg.Policy.Generation(), expires: x.start.Add(cacheapi.MaxStale)}
	ctx, isStaleList := x.fetchContext(), source.stale && source.target.Kind == target.List
	if isStaleList { // the ages probably come from the source that has failed
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, staleAgesWait)
		defer cancel()
	}
	s := g.newSelection(ctx, source.target.Path, res)
	body, err := g.filter(x, res, s, source)
	if err != nil && ctx.Err() != nil {
		err = unavailable(err)
	}
	switch {
	case err == nil:
		last.entry = source.withBody(body)
		last.expires = policy.Earliest(last.expires, s.Expires())
	case allowsStale(err):
		if e := source.filtered.get(last.minAge, last.generation, x.start); e != nil && !g.namesPurged(e) {
			e = e.asStale(x.start)
			return e, e.origin(), nil
		}
		if source.target.Kind == target.List {
			return g.filterDated(x, res, source)
		}
		return nil, o, unavailable(err)
	}
	source.filtered.put(last)
	g.mutable.recount(source.target.String())
	return last.entry, o, err
}

// filterDated filters a list while ages are unavailable. Below the newest allowed version, it omits those that have no stored age.
func (g *Gateway) filterDated(x *exchange, res resource, source *entry) (*entry, origin, error) {
	ctx, path := x.fetchContext(), source.target.Path
	stored := g.newSelection(ctx, path, resource{minAge: res.minAge, mode: cacheapi.OnlyIfCached})
	body, err := g.newSelection(ctx, path, res).ListNewest(source.body, stored.Decide)
	if err != nil {
		return nil, origin{}, unavailable(err)
	}
	e := source.withBody(body).asStale(x.start)
	return e, e.origin(), nil
}

// unavailable converts a filtering error to Busy, so that it does not look like a missing module.
func unavailable(err error) error {
	if cacheapi.ReasonOf(err) == cacheapi.Busy {
		return err
	}
	return &cacheapi.Error{Reason: cacheapi.Busy, RetryAfter: 5 * time.Second, Text: "cannot determine which versions are allowed: " + err.Error(), Err: err}
}

// filter returns the body of source as it would be without the versions that the policy hides.
func (g *Gateway) filter(x *exchange, res resource, s *selection.Selection, source *entry) ([]byte, error) {
	ctx, t, query := x.fetchContext(), source.target, source.target.Version
	switch {
	case t.Kind == target.List:
		return s.List(source.body)
	case t.Kind == target.Latest:
		query = "latest"
	case !resolve.IsRange(query):
		return source.body, g.checkBranch(x, s, module.Version{Path: t.Path, Version: target.VersionOf(source.body)})
	}
	var list []byte
	name, err := target.ForModule(t.Path, target.List)
	if err != nil {
		return nil, err
	}
	if e, _, err := g.read(ctx, name, res.mode); err == nil {
		list = e.body
	} else if !cacheapi.ReasonOf(err).Absent() {
		return nil, err
	}
	upstream := target.VersionOf(source.body)
	version, err := s.Resolve(query, upstream, list)
	switch {
	case err != nil || version == upstream:
		return source.body, err
	case version == "":
		return nil, &cacheapi.Error{Reason: cacheapi.NotFound, Text: "no matching version is old enough and allowed by this proxy's rules"}
	}
	return g.readFile(ctx, module.Version{Path: t.Path, Version: version}, target.Info, res.mode)
}

// checkBranch fails if a min-age rule denies m, the version to which a branch resolves. Denials by
// other rules are ignored here and enforced when the zip is requested.
func (g *Gateway) checkBranch(x *exchange, s *selection.Selection, m module.Version) error {
	decisions, err := s.Decide([]string{m.Version})
	if err != nil {
		return err
	}
	d := decisions[0]
	if !d.Denied || d.DryRun || d.Kind != policy.MinAge {
		return nil
	}
	g.cfg.Policy.Record(m, d, x.reader)
	return &cacheapi.Error{Reason: cacheapi.Denied, Text: d.Message(m)}
}

func (g *Gateway) newSelection(ctx context.Context, path string, res resource) *selection.Selection {
	cachedOnly := res.mode == cacheapi.OnlyIfCached
	return &selection.Selection{
		Path: path,
		Decide: func(versions []string) ([]policy.Decision, error) {
			decisions, err := g.cfg.Policy.Decide(ctx, engine.Query{Path: path, Versions: versions, MinAge: res.minAge, CachedOnly: cachedOnly, Offer: true})
			if err != nil {
				return nil, unavailable(err)
			}
			return decisions, nil
		},
		GoMod: func(version string) ([]byte, error) {
			return orUnreadable(g.readModForRules(ctx, module.Version{Path: path, Version: version}, res.mode))
		},
		Known: func() ([]string, error) {
			if g.cfg.KnownVersions == nil {
				return nil, nil
			}
			return g.cfg.KnownVersions(ctx, path)
		},
		Usable: func(version string) bool {
			m := module.Version{Path: path, Version: version}
			return g.cfg.Purges.CheckVersion(m) == nil && (!cachedOnly || g.isDownloadable(ctx, m))
		},
	}
}

// orUnreadable drops the error for a go.mod that the go command could not read either.
func orUnreadable(data []byte, err error) ([]byte, error) {
	if reason := cacheapi.ReasonOf(err); reason.Absent() || reason == cacheapi.Malformed || reason == cacheapi.Denied || reason == cacheapi.Mismatch {
		return nil, nil
	}
	return data, err
}

// readModForRules is like readFile for a go.mod, but leaves a private tag movable.
func (g *Gateway) readModForRules(ctx context.Context, m module.Version, mode cacheapi.Mode) ([]byte, error) {
	t, err := target.ForVersion(m, target.Mod)
	isPrivateTag := err == nil && g.isPrivate(t) && !module.IsPseudoVersion(m.Version)
	if !isPrivateTag || g.immutable.get(t.String()) != nil {
		return g.readFile(ctx, m, target.Mod, mode)
	}
	if err := g.cfg.Purges.CheckVersion(m); err != nil {
		return nil, err
	}
	obj, err := g.get(ctx, cacheapi.Request{Target: t, Mode: mode, Refresh: g.cfg.Refreshes.Latest(m.Path).Number, Provisional: true})
	return cacheapi.ReadAtMost(obj, err, maxFiltered)
}

func (g *Gateway) readFile(ctx context.Context, m module.Version, kind target.Kind, mode cacheapi.Mode) ([]byte, error) {
	t, err := target.ForVersion(m, kind)
	if err != nil {
		return nil, &cacheapi.Error{Reason: cacheapi.Malformed, Err: err}
	}
	if err := g.cfg.Purges.CheckVersion(m); err != nil {
		return nil, err
	}
	e, _, err := g.read(ctx, t, mode)
	if err != nil {
		return nil, err
	}
	return e.body, nil
}

// read returns an object other than a zip, of up to maxFiltered bytes.
func (g *Gateway) read(ctx context.Context, t target.Target, mode cacheapi.Mode) (*entry, origin, error) {
	req := cacheapi.Request{Target: t, Mode: mode, Scope: scopeOf(t, mode), Refresh: g.cfg.Refreshes.Latest(t.Path).Number}
	if e := g.freshEntry(t.String(), time.Now()); e != nil && req.Scope == cacheapi.AllVersions {
		return e, e.origin(), nil
	}
	if e, o, err := g.flights.do(ctx, req, g.loadShared); e != nil || err != nil {
		return e, o, err
	}
	return g.readLarge(ctx, req)
}

// readLarge reads an object that is too large for the memory cache and removes purged versions from it.
func (g *Gateway) readLarge(ctx context.Context, req cacheapi.Request) (*entry, origin, error) {
	obj, err := g.get(ctx, req)
	if err != nil {
		return nil, origin{}, err
	}
	defer obj.Body.Close()
	e, err := readEntry(req.Target, obj, g.isPrivate(req.Target), maxFiltered)
	if errors.Is(err, cacheapi.ErrLong) {
		err = &cacheapi.Error{Reason: cacheapi.Broken, Text: "cannot filter a response larger than 16 MiB"}
	}
	if err != nil {
		return nil, origin{}, err
	}
	body, err := resolve.Filter(g.cfg.Purges, req.Target, e.body)
	return e.withBody(body), originOf(obj), err
}

// withBody returns e with a different body and matching headers. It does not modify e.
func (e *entry) withBody(body []byte) *entry {
	if slices.Equal(body, e.body) {
		return e
	}
	other := *e
	other.body, other.sha256 = body, sha256.Sum256(body)
	other.header = newHeader(e.target.Kind, &cacheapi.Object{Size: int64(len(body)), SHA256: other.sha256, Unverified: e.unverified}, e.private)
	other.header.ranges = true
	return &other
}

// maxFilteredAges is the maximum number of results, one per minimum age, in a lastFiltered.
const maxFilteredAges = 3

type filtered struct {
	minAge     time.Duration
	generation uint64
	expires    time.Time
	entry      *entry // nil if the result was an error
}

// lastFiltered holds the latest filtered responses for one target, to serve if filtering fails.
// When the target's entry in the memory cache is replaced, the new entry inherits them.
type lastFiltered struct {
	mu      sync.Mutex
	results []filtered // oldest first
}

func (l *lastFiltered) put(f filtered) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.results = slices.DeleteFunc(l.results, func(old filtered) bool { return old.minAge == f.minAge })
	if len(l.results) == maxFilteredAges {
		l.results = slices.Delete(l.results, 0, 1)
	}
	l.results = append(l.results, f)
}

// extraCost returns the memory that l's results use in addition to source, or 0 if l is nil.
func (l *lastFiltered) extraCost(source *entry) (bytes int64) {
	if l == nil {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, f := range l.results {
		if f.entry != nil && f.entry != source {
			bytes += int64(cap(f.entry.body)) + overhead
		}
	}
	return bytes
}

func (l *lastFiltered) get(minAge time.Duration, generation uint64, now time.Time) *entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, f := range l.results {
		if f.minAge == minAge && f.generation == generation && now.Before(f.expires) {
			return f.entry
		}
	}
	return nil
}
