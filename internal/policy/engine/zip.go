package engine

import (
	"context"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/target"
)

const (
	// allowedTTL limits how long a cached decision outlives a change that is not part of the
	// generation: the list of private modules, or the age of content that was purged and replaced.
	allowedTTL = time.Minute
	// maxAllowed bounds the cache, which is emptied when it is full.
	maxAllowed = 1 << 15
)

// Verdict is the decision on a request for a zip. Callers must not modify it.
type Verdict struct {
	policy.Decision

	Module module.Version
	// Undated is set if the zip is denied because its age is unknown. The version may not exist.
	Undated bool
}

// Result returns "denied", "dry_run", "exception" or "grace".
func (v *Verdict) Result() string { return resultOf(&v.Decision) }

// CheckZip decides a client's request for an object, which is a GOPROXY path without its leading
// slash. It records nothing. The verdict is nil if the object is not a zip or no rule objects to it.
// Errors are those of Decide and target.Parse. A nil Engine allows everything.
func (e *Engine) CheckZip(ctx context.Context, object string, cachedOnly bool) (*Verdict, error) {
	if !e.covers(object) {
		return nil, nil //nolint:nilnil // no verdict
	}
	if v, ok := e.current(ctx).allowed.get(object); ok {
		return v, nil
	}
	t, err := target.Parse(object)
	if err != nil || t.Kind != target.Zip {
		return nil, err
	}
	m := t.Module()
	ev, err := e.evaluate(ctx, Query{Path: m.Path, Versions: []string{m.Version}, CachedOnly: cachedOnly}, true)
	if err != nil {
		return nil, err
	}
	var v *Verdict
	d := ev.decisions[0]
	if resultOf(&d) != "" {
		v = &Verdict{Decision: d, Module: m, Undated: d.Denied && d.Kind == policy.MinAge && (ev.ages == nil || ev.ages[0].Since.IsZero())}
	}
	if !d.Denied {
		expires := ev.base.Now.Add(allowedTTL)
		if !d.Recheck.IsZero() && d.Recheck.Before(expires) {
			expires = d.Recheck
		}
		ev.state.allowed.put(object, v, expires)
	}
	return v, nil
}

// MayPrefetch reports whether an object is known to be allowed. It does not look up ages, wait for
// the database or record anything.
func (e *Engine) MayPrefetch(ctx context.Context, object string) bool {
	if !e.covers(object) {
		return true
	}
	if _, ok := e.current(ctx).allowed.get(object); ok {
		return true
	}
	t, err := target.Parse(object)
	if err != nil {
		return false
	}
	m := t.Module()
	ev := e.newEvaluation(ctx, Query{Path: m.Path, Versions: []string{m.Version}})
	return (e.withoutDatabase() || !ev.needsDatabase()) && !ev.rules.Decide(m.Version, ev.facts(m.Version)).Denied
}

// covers reports whether there are rules and the object may be a zip.
func (e *Engine) covers(object string) bool { return e.HasRules() && strings.HasSuffix(object, ".zip") }

// allowedZips caches the verdicts on zips that are served, so that a hit needs no parsing and no age.
type allowedZips struct {
	mu   sync.RWMutex
	zips map[string]allowedZip
}

type allowedZip struct {
	verdict *Verdict
	expires time.Time
}

func (a *allowedZips) get(object string) (*Verdict, bool) {
	a.mu.RLock()
	z, ok := a.zips[object]
	a.mu.RUnlock()
	return z.verdict, ok && time.Until(z.expires) > 0
}

func (a *allowedZips) put(object string, v *Verdict, expires time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.zips == nil || len(a.zips) >= maxAllowed {
		a.zips = make(map[string]allowedZip)
	}
	a.zips[strings.Clone(object)] = allowedZip{v, expires}
}
