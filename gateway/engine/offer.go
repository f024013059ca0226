package engine

import (
	"context"
	"slices"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

const (
	// A list checks requirements until it has an allowed version in checkedSeries minor versions,
	// and for at most maxChecked versions.
	checkedSeries = 3
	maxChecked    = 32
	// A list starts the age of at most startedReleases of its newest releases, and maxStarted versions in all.
	startedReleases = 8
	maxStarted      = 16
)

// class is a set of versions that the go command prefers or avoids as a whole.
type class struct{ prerelease, incompatible bool }

func classOf(version string) class {
	return class{semver.Prerelease(version) != "", semver.Build(version) != ""}
}

// newestFirst returns the indexes of the versions that keep selects, in descending semantic order.
func (ev *evaluation) newestFirst(keep func(i int) bool) (indexes []int) {
	for i := range ev.Versions {
		if keep(i) {
			indexes = append(indexes, i)
		}
	}
	slices.SortFunc(indexes, func(a, b int) int { return semver.Compare(ev.Versions[b], ev.Versions[a]) })
	return indexes
}

// isExempt reports whether a version is allowed without having reached the longest enforced minimum age.
func (ev *evaluation) isExempt(i int) bool {
	d := &ev.decisions[i]
	switch {
	case d.Denied:
		return false
	case ev.ages != nil && !ev.ages[i].Since.IsZero():
		return ev.base.Now.Sub(ev.ages[i].Since) < ev.state.enforcedAge
	default:
		return true
	}
}

// hideUnbuildable denies the exempt versions that the go command may select but could not build.
// A version whose requirements cannot be checked stays, because their zips are checked anyway.
func (e *Engine) hideUnbuildable(ctx context.Context, ev *evaluation) {
	exempt := false
	for i := 0; i < len(ev.Versions) && ev.state.enforcedAge > 0 && !exempt; i++ {
		exempt = ev.isExempt(i)
	}
	if !exempt {
		return
	}
	ctx, cancel := queuing.WithTimeout(ctx, walkTimeout)
	defer cancel()
	// A series is a minor version, or all prereleases. +incompatible versions have no requirements.
	settled, checked := map[string]bool{}, 0
	for _, i := range ev.newestFirst(func(i int) bool { return !ev.decisions[i].Denied }) {
		version := ev.Versions[i]
		c, series := classOf(version), semver.MajorMinor(version)
		if c.prerelease {
			series = ""
		}
		if c.incompatible || settled[series] {
			continue
		}
		if checked == maxChecked || len(settled) == checkedSeries {
			return
		}
		settled[series] = true
		if !ev.isExempt(i) {
			continue
		}
		checked++
		e.walk(ctx, ev, module.Version{Path: ev.Path, Version: version}, func(r *requirement) {
			// A build can select the fixed version of a requirement instead.
			if d := &r.decision; d.Denied && d.Fixed == "" {
				ev.decisions[i] = d.ForDependent(r.module)
				if d.Undated() {
					e.startAging(ev, r.module)
				}
				delete(settled, series)
			}
		})
	}
}

// startNewest starts the ages of the undated versions that an upgrade may select: the newest ones, and
// the newest of each minor version that is in use. Dated versions count against the limits, so
// repeated lists do not fetch the whole history.
func (e *Engine) startNewest(ctx context.Context, ev *evaluation) {
	if ev.ages == nil || ev.CachedOnly || !slices.ContainsFunc(ev.decisions, policy.Decision.Undated) {
		return
	}
	inUse := map[string]bool{}
	for i, age := range ev.ages {
		if !age.Since.IsZero() {
			inUse[semver.MajorMinor(ev.Versions[i])] = true
		}
	}
	counts, started := map[class]int{}, 0
	for _, i := range ev.newestFirst(func(i int) bool { return !ev.decisions[i].Denied || ev.decisions[i].Kind == policy.MinAge }) {
		m := module.Version{Path: ev.Path, Version: ev.Versions[i]}
		c, series := classOf(m.Version), semver.MajorMinor(m.Version)
		counts[c]++
		newestOfClass := counts[c] == 1
		likelyUpgrade := !c.prerelease && (counts[c] <= startedReleases || inUse[series])
		wanted := newestOfClass || likelyUpgrade
		if !c.prerelease {
			delete(inUse, series)
		}
		if !wanted || !ev.decisions[i].Undated() {
			continue
		}
		e.startAging(ev, m)
		if newestOfClass && ev.decisions[i].Line > 0 {
			e.startRequirements(ctx, ev, m)
		}
		if started++; started == maxStarted {
			return
		}
	}
}

// startRequirements starts the ages of the requirements of m, so that they are old enough when m is.
func (e *Engine) startRequirements(ctx context.Context, ev *evaluation, m module.Version) {
	ctx, cancel := context.WithTimeout(ctx, walkTimeout)
	defer cancel()
	for _, r := range e.decideRequirements(ctx, ev, e.requiredBy(ctx, ev, requirement{module: m})) {
		if r.decision.Undated() {
			e.startAging(ev, r.module)
		}
	}
}

func (e *Engine) startAging(ev *evaluation, m module.Version) {
	if e.cfg.StartAging != nil && !ev.CachedOnly {
		e.cfg.StartAging(m)
	}
}
