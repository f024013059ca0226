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
	module   module.Version
	decision policy.Decision // zero if a fact is unavailable
	recent   bool
}

// walk decides the requirements of root level by level, until visit returns false. It does not follow
// denied versions, or those that are too old to require a young one.
func (e *Engine) walk(ctx context.Context, ev *evaluation, root module.Version, visit func(*requirement) bool) {
	seen, files := map[module.Version]bool{root: true}, 0
	for parents := []module.Version{root}; len(parents) > 0 && ctx.Err() == nil; {
		parents = parents[:min(len(parents), maxWalkedFiles-files)]
		files += len(parents)
		var level []module.Version
		for _, m := range slices.Concat(mapEach(ctx, parents, func(m module.Version) []module.Version { return e.requirements(ctx, m, ev.CachedOnly) })...) {
			if !seen[m] && len(seen) < maxWalked {
				seen[m], level = true, append(level, m)
			}
		}
		parents = nil
		for _, r := range mapEach(ctx, level, func(m module.Version) requirement { return e.decideRequirement(ctx, ev, m) }) {
			if !visit(&r) {
				return
			}
			if r.recent && !r.decision.Denied {
				parents = append(parents, r.module)
			}
		}
	}
}

// decideRequirement ignores the minimum age in the URL, which refuses no zips.
func (e *Engine) decideRequirement(ctx context.Context, parent *evaluation, m module.Version) requirement {
	ev := e.evaluationIn(parent.state, Query{Path: m.Path, Versions: []string{m.Version}, CachedOnly: parent.CachedOnly})
	if e.decide(ctx, ev, policy.AgeQuery{}) != nil {
		return requirement{}
	}
	return requirement{m, ev.decisions[0], ev.ages == nil || ev.state.isRecent(ev.ages[0])}
}

// isRecent reports whether a version of some age may require a young one. Requirements are published
// first, but can be dated later, so it allows twice the longest minimum age.
func (s *state) isRecent(age policy.Age) bool {
	return age.Since.IsZero() || time.Since(age.Since)/2 < s.longestAge
}

// mapEach returns the results of concurrent calls. Those that did not start before ctx ended are zero.
func mapEach[T any](ctx context.Context, versions []module.Version, do func(module.Version) T) []T {
	results, indexes := make([]T, len(versions)), make([]int, len(versions))
	for i := range indexes {
		indexes[i] = i
	}
	work.Each(ctx, walkCalls, indexes, func(i int) { results[i] = do(versions[i]) })
	return results
}
