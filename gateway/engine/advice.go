package engine

import (
	"context"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/target"
)

const (
	adviceTimeout      = 3 * time.Second // of a refusal
	maxAlternatives    = 8
	maxNewRequirements = 100 // of one upgrade
)

// Advise checks d.Fixed, the upgrade from a version, against all rules until q.Licenses.Deadline. If the rules deny it, or a requirement
// that it adds and that is not ignored, Advise selects a later release or else sets d.FixDeniedBy. An unknown fact is no obstacle.
func (e *Engine) Advise(ctx context.Context, q Query, version string, d *policy.Decision, ignored func(module.Version) bool) {
	if module.Check(q.Path, d.Fixed) != nil {
		return
	}
	ctx, cancel := context.WithDeadline(ctx, q.Licenses.Deadline)
	defer cancel()
	current := e.requirements(ctx, module.Version{Path: q.Path, Version: version}, true)
	check := func(to string) obstacle {
		return e.checkUpgrade(ctx, q, to, func(m module.Version) bool { return slices.Contains(current, m) || ignored(m) })
	}
	first := check(d.Fixed)
	if first.line == 0 {
		return
	}
	for _, later := range e.releasesAfter(ctx, q, d.Fixed) {
		if check(later) == (obstacle{}) && ctx.Err() == nil {
			d.Fixed = later
			return
		}
	}
	d.FixDeniedBy, d.FixRequiresDenied = first.line, first.requirement
}

// obstacle is what keeps an upgrade from building.
type obstacle struct {
	line        int  // of the rule, or 0
	requirement bool // the rule denies a requirement
	unknown     bool // a fact is missing
}

func (e *Engine) checkUpgrade(ctx context.Context, q Query, to string, ignored func(module.Version) bool) obstacle {
	fix := module.Version{Path: q.Path, Version: to}
	decide := func(r requirement) obstacle {
		d, err := e.Decide(ctx, Query{
			Path: r.module.Path, Versions: []string{r.module.Version}, Rules: q.Rules, Licenses: q.Licenses,
			CachedOnly: q.CachedOnly || r.withheld, Private: q.Private && r.module == fix,
		})
		switch {
		case err == nil && !d[0].Denied:
			return obstacle{}
		case err != nil || d[0].Undated() || d[0].LicensesUnknown():
			return obstacle{unknown: true}
		}
		return obstacle{line: d[0].Line, requirement: r.module != fix}
	}
	found := decide(requirement{module: fix})
	if found.line > 0 {
		return found
	}
	added := slices.DeleteFunc(e.requiredBy(ctx, &evaluation{Query: q}, requirement{module: fix}), func(r requirement) bool { return ignored(r.module) })
	for _, o := range mapEach(ctx, added[:min(len(added), maxNewRequirements)], decide) {
		if o.line > 0 {
			return o
		}
		found.unknown = found.unknown || o.unknown
	}
	return found
}

// releasesAfter returns the next releases after a version, and the latest.
func (e *Engine) releasesAfter(ctx context.Context, q Query, version string) []string {
	t, _ := target.ForModule(q.Path, target.List) // Advise has checked the path
	later := slices.DeleteFunc(slices.Collect(target.Versions(ReadText(ctx, e.cfg.Get, t, q.CachedOnly))), func(v string) bool {
		return semver.Compare(v, version) <= 0 || semver.Prerelease(v) != "" || semver.Build(v) != semver.Build(version)
	})
	semver.Sort(later)
	if len(later) > maxAlternatives {
		return slices.Delete(later, maxAlternatives-1, len(later)-1)
	}
	return later
}
