package engine

import (
	"context"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// provisionalFor is how long a verdict lasts if a fact was missing or more evidence can change it.
	provisionalFor = time.Second
	// maxAllowed bounds the cache, which is emptied when it is full.
	maxAllowed = 1 << 15
)

// Memory returns the hash of a zip in the gateway's memory, or "" if the zip is not there.
type Memory func(object string) (h1 string)

func (m Memory) hash(object string) string {
	if m == nil {
		return ""
	}
	return m(object)
}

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
// memory may be nil.
func (e *Engine) CheckZip(ctx context.Context, object string, cachedOnly bool, memory Memory) (*Verdict, error) {
	if !e.covers(object) {
		return nil, nil // no verdict
	}
	if z, ok := e.current(ctx).allowed.get(object); ok && (z.h1 == "" || z.h1 == memory.hash(object)) {
		return z.verdict, nil
	}
	t, err := target.Parse(object)
	if err != nil || t.Kind != target.Zip {
		return nil, err
	}
	m, held := t.Module(), memory.hash(object)
	ev, err := e.evaluate(ctx, Query{Path: m.Path, Versions: []string{m.Version}, CachedOnly: cachedOnly}, policy.AgeQuery{Download: true, H1: held, NoWait: held != ""})
	if err != nil {
		return nil, err
	}
	if !ev.decisions[0].Denied && e.lacksInitialSource(ev.state) && ev.rules.NeedsVulns(m.Version) {
		return nil, errNeverRead
	}
	young := tooYoung(&ev.decisions[0])
	licenses, err := e.checkZipLicenses(ctx, ev, held)
	if err != nil {
		return nil, err
	}
	d := ev.decisions[0]
	if d.Denied && d.Fixed != "" {
		_, needsZip := ev.rules.NeedsLicenses(d.Fixed, ev.base) // nothing else justifies upstream requests for a refusal
		q := Query{Path: m.Path, CachedOnly: cachedOnly || !needsZip, Licenses: &LicenseCheck{Deadline: time.Now().Add(adviceTimeout)}}
		e.Advise(ctx, q, m.Version, &d, func(module.Version) bool { return false })
	}
	z := allowedZip{expires: d.Recheck}
	if resultOf(&d) != "" {
		z.verdict = &Verdict{Decision: d, Module: m, Undated: d.Denied && d.Undated()}
	}
	if young || ev.state.lacksDatabase() {
		z.expires = policy.Earliest(z.expires, ev.base.Now.Add(provisionalFor))
	}
	var known bool
	if z.h1, known = ev.decidedContent(licenses); known && !d.Denied {
		ev.state.allowed.put(object, z)
	}
	return z.verdict, nil
}

// decidedContent returns the hash of the zip that the decision applies to, or "" if it applies to any content.
func (ev *evaluation) decidedContent(licenses *ringmodv1.GetLicensesResponse) (h1 string, known bool) {
	byAge, byLicenses := ev.ages != nil && !ev.ages[0].Recorded, licenses != nil && !licenses.GetVerified()
	switch {
	case byAge && byLicenses && ev.ages[0].H1 != licenses.GetH1(): // the content changed between the two lookups
		return "", false
	case byAge:
		return ev.ages[0].H1, ev.ages[0].H1 != ""
	case byLicenses:
		return licenses.GetH1(), licenses.GetH1() != ""
	}
	return "", true
}

// MayPrefetch reports whether an object is known to be allowed, apart from its age and licenses. It does
// not block or record anything.
func (e *Engine) MayPrefetch(ctx context.Context, object string) bool {
	if !e.covers(object) {
		return true
	}
	ev := e.prefetchEvaluation(ctx, object)
	return ev != nil && (!ev.decisions[0].Denied || ev.decisions[0].Kind == policy.MinAge)
}

// ConfirmPrefetch is like MayPrefetch, but also looks up the age if an enforced rule needs it.
func (e *Engine) ConfirmPrefetch(ctx context.Context, object string) bool {
	if !e.covers(object) {
		return true
	}
	ev := e.prefetchEvaluation(ctx, object)
	if ev == nil {
		return false
	}
	if !ev.decisions[0].Denied {
		return true
	}
	err := e.decide(ctx, ev, policy.AgeQuery{}) // updates ev.decisions
	return err == nil && !ev.decisions[0].Denied
}

// prefetchEvaluation decides on a zip of unknown age. It returns nil if that needs the database first.
func (e *Engine) prefetchEvaluation(ctx context.Context, object string) *evaluation {
	t, err := target.Parse(object)
	if err != nil {
		return nil
	}
	m := t.Module()
	ev := e.newEvaluation(ctx, Query{Path: m.Path, Versions: []string{m.Version}})
	if !e.withoutDatabase() && ev.needsDatabase() {
		return nil
	}
	ev.decisions[0] = ev.rules.Decide(m.Version, ev.facts(m.Version))
	return ev
}

// covers reports whether there are rules and the object may be a zip.
func (e *Engine) covers(object string) bool { return e.HasRules() && strings.HasSuffix(object, ".zip") }

// allowedZips caches the verdicts on zips that are served, so that a hit needs no parsing and no lookup.
type allowedZips struct {
	mu   sync.RWMutex
	zips map[string]allowedZip
}

type allowedZip struct {
	verdict *Verdict
	h1      string    // if set, the verdict applies only to this content
	expires time.Time // zero if time alone does not change the verdict
}

func (a *allowedZips) get(object string) (allowedZip, bool) {
	a.mu.RLock()
	z, ok := a.zips[object]
	a.mu.RUnlock()
	return z, ok && (z.expires.IsZero() || time.Until(z.expires) > 0)
}

func (a *allowedZips) put(object string, z allowedZip) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.zips == nil || len(a.zips) >= maxAllowed {
		a.zips = make(map[string]allowedZip)
	}
	a.zips[strings.Clone(object)] = z
}
