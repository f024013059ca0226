package engine

import (
	"context"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	// A walk reads at most maxWalkedFiles go.mod files and decides at most maxWalked versions.
	maxWalkedFiles = 100
	maxWalked      = 2000
	walkCalls      = 16 // concurrently
	// walkTimeout limits the time that one query spends on requirements. What has been read stays cached.
	walkTimeout = 10 * time.Second
)

// requirement is a version that a walk has reached.
type requirement struct {
	module module.Version
	// withheld forbids upstream requests for a version that a private module requires, directly or
	// indirectly. The version may be private too, although no pattern of the nodes covers it.
	withheld bool
	decision policy.Decision // zero if a fact is unavailable
	recent   bool
}

// walk decides the requirements of root level by level, and calls visit for each. It does not follow
// denied versions, or those that are too old to require a young one.
func (e *Engine) walk(ctx context.Context, ev *evaluation, root module.Version, visit func(*requirement)) {
	seen, files := map[module.Version]bool{root: true}, 0
	for parents := []requirement{{module: root}}; len(parents) > 0 && ctx.Err() == nil; {
		parents = parents[:min(len(parents), maxWalkedFiles-files)]
		files += len(parents)
		var level []requirement
		for _, r := range slices.Concat(mapEach(ctx, parents, func(r requirement) []requirement { return e.requiredBy(ctx, ev, r) })...) {
			if !seen[r.module] && len(seen) < maxWalked {
				seen[r.module], level = true, append(level, r)
			}
		}
		parents = nil
		for _, r := range e.decideRequirements(ctx, ev, level) {
			visit(&r)
			if r.recent && !r.decision.Denied {
				parents = append(parents, r)
			}
		}
	}
}

// requiredBy returns the undecided requirements of parent.
func (e *Engine) requiredBy(ctx context.Context, ev *evaluation, parent requirement) (all []requirement) {
	private := parent.withheld || e.cfg.Private.Contains(parent.module.Path)
	for _, m := range e.requirements(ctx, parent.module, ev.CachedOnly || parent.withheld) {
		all = append(all, requirement{module: m, withheld: private && !e.cfg.Private.OnNodes(m.Path)})
	}
	return all
}

// decideRequirements ignores the minimum age in the URL, which refuses no zips. A withheld version
// without a cached date gets no decision, because the version may be old.
func (e *Engine) decideRequirements(ctx context.Context, parent *evaluation, all []requirement) []requirement {
	return mapEach(ctx, all, func(r requirement) requirement {
		ev := e.evaluationIn(parent.state, Query{Path: r.module.Path, Versions: []string{r.module.Version}, CachedOnly: parent.CachedOnly || r.withheld})
		if e.decide(ctx, ev, policy.AgeQuery{}) != nil || (r.withheld && ev.decisions[0].Undated()) {
			return requirement{}
		}
		r.decision = ev.decisions[0]
		r.recent = ev.ages == nil || ev.state.isRecent(ev.ages[0])
		return r
	})
}

// isRecent reports whether a version of some age may require a young one. Requirements are published
// first, but can be dated later, so it allows twice the longest minimum age.
func (s *state) isRecent(age policy.Age) bool {
	return age.Since.IsZero() || time.Since(age.Since)/2 < s.longestAge
}

// mapEach returns the results of concurrent calls. Those that did not start before ctx ended are zero.
func mapEach[T any](ctx context.Context, all []requirement, do func(requirement) T) []T {
	results, _ := work.Map(ctx, walkCalls, all, func(_ context.Context, r requirement) (T, error) { return do(r), nil })
	return results
}
