package engine

import (
	"context"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/policy"
)

// Query asks for the decisions on versions of one module.
type Query struct {
	Path     string
	Versions []string
	// MinAge is the minimum age in the URL. It can only tighten the rules.
	MinAge time.Duration
	// CachedOnly forbids upstream requests.
	CachedOnly bool
	// Private makes the module count as private, whatever the settings of the cluster.
	Private bool
	// Rules, if set, replace those of the rules file.
	Rules *policy.Rules
	// Offer is set if the go command will select among the versions. Undated ones then start to age,
	// and exempt ones are denied until their requirements are allowed.
	Offer bool
	// Purpose is that of the caller. Without purpose.CauseMoreWork, only the ages of the versions themselves are looked up.
	Purpose purpose.Purpose
	// Build lists versions whose fixes exempt their requirements even if the cluster does not store them.
	Build []module.Version
	// Licenses applies the license rules too. If nil, they are ignored, as they are for lists.
	Licenses *LicenseCheck
}

// Decide returns one decision per version, and records nothing. If an enforced rule needs an age or
// the vulnerability database and cannot get it, the error is a *cacheapi.Error.
func (e *Engine) Decide(ctx context.Context, q Query) ([]policy.Decision, error) {
	ev, err := e.evaluate(ctx, q, policy.AgeQuery{NoWait: q.Offer, Purpose: q.Purpose})
	if err != nil {
		return nil, err
	}
	if q.Offer {
		e.startNewest(ctx, ev)
		e.hideUnbuildable(ctx, ev)
	}
	if q.Licenses != nil {
		e.checkLicenses(ctx, ev, q.Licenses)
	}
	return ev.decisions, nil
}

// evaluation is a Query in progress.
type evaluation struct {
	Query

	state     *state
	rules     policy.Module
	base      policy.Facts // the facts that all versions share
	ages      []policy.Age // by version; nil until they are looked up
	decisions []policy.Decision
}

func (e *Engine) newEvaluation(ctx context.Context, q Query) *evaluation {
	s := e.current(ctx)
	if q.Rules != nil {
		s = newState(q.Rules, e.Database(), 0)
	}
	return e.evaluationIn(s, q)
}

func (e *Engine) evaluationIn(s *state, q Query) *evaluation {
	return &evaluation{
		Query: q, state: s, rules: s.rules.For(q.Path), decisions: make([]policy.Decision, len(q.Versions)),
		base: policy.Facts{Now: time.Now(), Private: q.Private || e.cfg.Private.Contains(q.Path), MinAge: q.MinAge},
	}
}

// evaluate gathers the facts for q and decides. query has the options for the lookup of ages.
func (e *Engine) evaluate(ctx context.Context, q Query, query policy.AgeQuery) (*evaluation, error) {
	ev := e.newEvaluation(ctx, q)
	if ev.needsDatabase() {
		if err := e.awaitDatabase(ctx); err != nil {
			return nil, err
		}
		ev = e.newEvaluation(ctx, q)
	} else if ev.state.lacksDatabase() && !ev.rules.Empty() && !e.awaited.Load() {
		e.awaitFirstLoad(ctx)
		ev = e.newEvaluation(ctx, q)
	}
	if err := e.decide(ctx, ev, query); err != nil {
		return nil, err
	}
	if !q.Offer && q.Purpose.May(purpose.CauseMoreWork) && (!query.NoWait || ev.decisions[0].Denied) {
		e.searchFixes(ctx, ev, query.Download)
	}
	return ev, nil
}

// decide looks up the ages that ev needs and sets its decisions. query.NoWait applies only to dry runs.
func (e *Engine) decide(ctx context.Context, ev *evaluation, query policy.AgeQuery) error {
	var undated []int
	query.Path, query.CachedOnly = ev.Path, ev.CachedOnly
	for i, version := range ev.Versions {
		f := ev.facts(version)
		ev.decisions[i] = ev.rules.Decide(version, f)
		if ev.rules.NeedsAge(version, f) {
			undated, query.Versions = append(undated, i), append(query.Versions, version)
			query.NoWait = query.NoWait && !ev.decisions[i].Denied
		}
	}
	if len(undated) == 0 || e.cfg.Ages == nil {
		return nil
	}
	ages, err := e.cfg.Ages.Ages(ctx, query)
	if err != nil {
		e.exemptRequired(ev)
		return ev.withoutAges(undated, err)
	}
	ev.ages = make([]policy.Age, len(ev.Versions))
	ev.base.Now = time.Now()
	for j, i := range undated {
		f := ev.facts(ev.Versions[i])
		f.Age, ev.ages[i] = ages[j], ages[j]
		ev.decisions[i] = ev.rules.Decide(ev.Versions[i], f)
	}
	e.exemptRequired(ev)
	return nil
}

// facts returns the facts of a version, with an unknown age.
func (ev *evaluation) facts(version string) policy.Facts {
	f := ev.base
	f.Database = ev.state.database
	f.Vulns, f.Fix = f.Database.Affecting(ev.Path, version), f.Database.Fixes(ev.Path, version)
	return f
}

// needsDatabase reports whether the database is not loaded and could deny a version that no deny
// rule refuses.
func (ev *evaluation) needsDatabase() bool {
	return ev.state.lacksDatabase() && slices.ContainsFunc(ev.Versions, func(version string) bool {
		d := ev.rules.Decide(version, ev.base)
		return ev.rules.NeedsVulns(version) && (!d.Denied || d.Kind != policy.Deny)
	})
}

// withoutAges handles the failed lookup of the undated versions. It returns an error only if an
// enforced rule depends on one of their ages, so that a dry run never fails a request.
func (ev *evaluation) withoutAges(undated []int, err error) error {
	for _, i := range undated {
		d := &ev.decisions[i]
		if d.Denied {
			if cacheapi.ReasonOf(err) == cacheapi.Internal {
				return &cacheapi.Error{Reason: cacheapi.Busy, Text: "cannot determine the age of the version", Err: err}
			}
			return err
		}
		if d.Kind == policy.MinAge {
			*d = policy.Decision{}
		}
		d.Recheck = ev.base.Now.Add(provisionalFor)
	}
	return nil
}
