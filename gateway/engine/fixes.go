package engine

import (
	"context"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

const (
	// fixesInterval is how long a list of the stored fixes serves dry runs and the web UI.
	fixesInterval = time.Minute
	// A refusal cannot reuse an earlier list, because the same build may have just stored a fix. Instead,
	// a listing is followed by a pause of pauseFactor times its duration, up to maxPause.
	pauseFactor = 4
	maxPause    = time.Second
)

// storedFixes is a result of Config.Stored, reduced to the fixes in a database.
type storedFixes struct {
	database *vulndb.Snapshot
	listed   time.Time // when the listing started
	next     time.Time // when the pause ends
	versions []module.Version
}

// tooYoung reports whether a min-age rule denies a version, or would without its dry run.
func tooYoung(d *policy.Decision) bool {
	return d.Kind == policy.MinAge && d.Line > 0 && (d.Denied || d.DryRun)
}

// exemptRequired lifts the minimum age of the versions that a fix is known to require. Lists keep
// hiding them, so that only a build that needs them gets them.
func (e *Engine) exemptRequired(ev *evaluation) {
	if ev.state.database == nil || ev.Offer {
		return
	}
	for i, version := range ev.Versions {
		if tooYoung(&ev.decisions[i]) && e.leadsToFix(ev.state, module.Version{Path: ev.Path, Version: version}, map[module.Version]bool{}) {
			f := ev.facts(version)
			f.Fix = true
			ev.decisions[i] = ev.rules.Decide(version, f)
		}
	}
}

// leadsToFix reports whether m is a fix or is required by one. Malware and versions that the rules
// deny for another reason than age neither receive an exemption nor pass one on. It does no I/O.
func (e *Engine) leadsToFix(s *state, m module.Version, seen map[module.Version]bool) bool {
	if seen[m] || len(seen) >= maxWalked {
		return false
	}
	seen[m] = true
	ev := e.evaluationIn(s, Query{Path: m.Path})
	f := ev.facts(m.Version)
	isFix := f.Fix
	f.Fix = true
	if slices.ContainsFunc(f.Vulns, func(v vulndb.Match) bool { return v.Malware }) || ev.rules.Decide(m.Version, f).Denied {
		return false
	}
	return isFix || slices.ContainsFunc(e.graph.dependents(m), func(by module.Version) bool { return e.leadsToFix(s, by, seen) })
}

// searchFixes looks for fixes that require the young versions of ev. The go command reads the go.mod
// of a fix before it requests these versions, so the cluster stores every fix that matters, whichever
// gateway served it. If the search is incomplete, the versions stay denied for this query only.
func (e *Engine) searchFixes(ctx context.Context, ev *evaluation, download bool) {
	pending := func() bool {
		e.exemptRequired(ev)
		return slices.ContainsFunc(ev.decisions, func(d policy.Decision) bool { return tooYoung(&d) })
	}
	if ev.state.database == nil || !pending() {
		return
	}
	ctx, cancel := queuing.WithTimeout(ctx, walkTimeout)
	defer cancel()
	since := time.Now()
	cachedQuery := ev.CachedOnly && !download
	allowedDownload := download && !ev.decisions[0].Denied
	if cachedQuery || allowedDownload {
		since = since.Add(-fixesInterval)
	}
	build := ev.state.fixesAmong(slices.Clone(ev.Build))
	work.Each(ctx, walkCalls, build, func(fix module.Version) { e.requirements(ctx, fix, ev.CachedOnly) })
	stored := e.listFixes(ctx, ev.state, since)
	work.Each(ctx, walkCalls, stored, func(fix module.Version) { e.requirements(ctx, fix, true) })
	if !pending() {
		return
	}
	// A tidy go.mod lists indirect requirements too, but not every go.mod is tidy.
	work.Each(ctx, walkCalls, slices.Concat(build, stored), func(fix module.Version) {
		if required, _ := e.graph.get(fix); len(required) == 0 || e.cfg.Ages == nil {
			return
		}
		ages, err := e.cfg.Ages.Ages(ctx, policy.AgeQuery{Path: fix.Path, Versions: []string{fix.Version}, CachedOnly: true})
		if err == nil && ev.state.isRecent(ages[0]) {
			e.walk(ctx, ev, fix, func(*requirement) {})
		}
	})
	e.exemptRequired(ev)
}

// fixesAmong removes the versions that are not fixes.
func (s *state) fixesAmong(versions []module.Version) []module.Version {
	return slices.DeleteFunc(versions, func(m module.Version) bool { return !s.database.Fixes(m.Path, m.Version) })
}

// listFixes returns the fixes that the cluster stored at some time after since. Concurrent calls share a listing.
func (e *Engine) listFixes(ctx context.Context, s *state, since time.Time) []module.Version {
	if e.cfg.Stored == nil {
		return nil
	}
	for {
		versions, pause := e.tryListFixes(ctx, s, since)
		if pause <= 0 || work.Sleep(ctx, pause) != nil {
			return versions
		}
	}
}

// tryListFixes is like listFixes, but returns the rest of a pause instead of waiting for it.
func (e *Engine) tryListFixes(ctx context.Context, s *state, since time.Time) (_ []module.Version, pause time.Duration) {
	if !work.Send(ctx, e.listing, struct{}{}) {
		return nil, 0
	}
	defer func() { <-e.listing }()
	if e.fixes.database != s.database || !e.fixes.listed.After(since) {
		if pause = time.Until(e.fixes.next); pause > 0 {
			return nil, pause
		}
		start := time.Now()
		paths, _ := s.database.Modules(nil)
		if len(paths) == 0 {
			return nil, 0
		}
		versions, err := e.cfg.Stored(ctx, paths)
		if err != nil {
			e.cfg.Logger.DebugContext(ctx, "cannot list all stored fixes", "err", err)
		}
		if ctx.Err() != nil {
			return nil, 0
		}
		next := time.Now().Add(min(pauseFactor*time.Since(start), maxPause))
		e.fixes = storedFixes{s.database, start, next, slices.Clone(s.fixesAmong(versions))}
	}
	return e.fixes.versions, 0
}
