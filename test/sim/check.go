package sim

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
)

// Times that the checks allow for.
const (
	// settling is how long members may act on what they knew before a fault or its
	// end: breakers, the rejoin loop, suspicion.
	gracePeriod = time.Minute
	// negative is how long an absence may be repeated, by the node that heard it and by
	// another that heard it from there, and a little for the way.
	negativeTTL = 2*time.Minute + 10*time.Second
	// fresh is how old a mutable answer may be that is not marked stale, likewise.
	maxFreshAge = time.Minute + 2*time.Second
	// patienceNear and patienceFar are how long an object may take that a rank of the
	// own region, and one elsewhere, has.
	maxLocalLatency  = 10 * time.Second
	maxRemoteLatency = 20 * time.Second
	// lingering is how long a request may fare as those before it, whose fill it
	// joins.
	sharedFillWindow = 30 * time.Second
)

// check holds what happened against the invariants, and returns what does not fit.
func (j *journal) check() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	var violations []string
	for _, r := range j.responses {
		if why := j.checkResponse(r); why != "" {
			violations = append(violations, j.describe(r)+": "+why)
		}
	}
	violations = append(violations, j.checkMonotonic()...)
	fetches := j.w.origin.history()
	violations = append(violations, j.checkUnneededFetches(fetches)...)
	violations = append(violations, j.checkRepeatedFetches(fetches)...)
	violations = append(violations, j.checkPullRate()...)
	return append(violations, j.checkHops()...)
}

func (j *journal) at(t time.Time) string {
	return fmt.Sprintf("%.3fs", t.Sub(j.w.start).Seconds())
}

func (j *journal) describe(r response) string {
	what := fmt.Sprintf("%d", r.status)
	if !r.complete {
		what += " broken off"
	}
	return fmt.Sprintf("%s to %s %s asked for %s, got %s [%s] %s", j.at(r.start), j.at(r.end), r.gateway, r.target, what, r.cacheStatus, r.errorText)
}

// judge holds one answer against the invariants.
func (j *journal) checkResponse(r response) string {
	switch {
	case r.disconnected:
		return ""
	case r.mismatch != "" && !j.relayedCorruptFetch(r):
		return "I1/I2 " + r.mismatch
	case r.mismatch != "":
		return ""
	case r.badPrefix && !j.overlapsCorruptFetch(r):
		return "I1/I2 broken off after bytes that upstream never sent"
	case r.badPrefix: // nothing can be put behind what has gone out
		return ""
	case r.complete && r.status == 200 && r.cachedOnly && !r.target.Kind.Immutable():
		return cmp.Or(j.checkNotPurged(r), j.checkDownloadable(r), j.checkLatency(r))
	case r.complete && r.status == 200:
		return cmp.Or(j.checkNotPurged(r), j.checkFreshness(r), j.checkLatency(r))
	case r.complete && (r.status == 404 || r.status == 410):
		return j.checkAbsence(r)
	}
	if why := j.mustSucceed(r); why != "" {
		return fmt.Sprintf("no object and no word of upstream, although %s (%v)", why, r.err)
	}
	return ""
}

// passedOn tells whether the gateway had no node but upstream to ask, which sent
// something wrong: that is for the go command to find out. It is repeated for a minute.
func (j *journal) relayedCorruptFetch(r response) bool {
	return slices.ContainsFunc(j.w.origin.history(), func(f fetch) bool {
		return f.by == r.gateway && f.target == r.target && f.corrupt && !f.start.After(r.end) && !f.end.Before(r.start.Add(-time.Minute-time.Second))
	})
}

// deceived tells whether upstream sent something wrong to anybody meanwhile.
func (j *journal) overlapsCorruptFetch(r response) bool {
	return slices.ContainsFunc(j.w.origin.history(), func(f fetch) bool {
		return f.target == r.target && f.corrupt && !f.start.After(r.end) && (f.end.IsZero() || !f.end.Before(r.start.Add(-time.Second)))
	})
}

// judgeAge is I9: what is not marked stale is at most as old as promised.
func (j *journal) checkFreshness(r response) string {
	if r.target.Kind.Immutable() || r.stale {
		return ""
	}
	mod, _ := indexOf(r.target)
	if j.maybePurged(r.target, r.start, r.end) { // the newest is another one
		return ""
	}
	next, superseded := j.w.origin.publishedAt(mod, r.versionCount)
	switch {
	case r.age > maxFreshAge:
		return fmt.Sprintf("I9 not marked stale at the age of %s", r.age)
	case j.mayBeBuiltFromCache(r):
		return ""
	case r.versionCount < 1:
		return fmt.Sprint("I1 upstream never said this: ", r.versions)
	case superseded && next.Before(r.start.Add(-maxFreshAge)):
		return "I9 not marked stale, but upstream has said something else since " + j.at(next)
	}
	return ""
}

// extendedState is like state for a list of upstream that was extended with later versions whose zips
// the cluster has had. It returns -1 for any other list.
func (j *journal) extendedVersionCount(t target.Target, versions []string) int {
	mod, _ := indexOf(t)
	j.mu.Lock()
	nodes := j.nodes
	j.mu.Unlock()
	n, published := 0, j.w.origin.count(mod)
	for n < published && slices.Contains(versions, versionOf(n)) {
		n++
	}
	explained := n
	for later := n + 1; later < published; later++ {
		zip := file(mod, later, ".zip").String()
		if slices.Contains(versions, versionOf(later)) && slices.ContainsFunc(nodes, func(m *machine) bool { return m.disk.hasHad(zip) }) {
			explained++
		}
	}
	if n == 0 || explained != len(versions) {
		return -1
	}
	return n
}

// judgeDownloadable checks that a client that forbids fetching is offered only versions whose zip the cluster has had.
func (j *journal) checkDownloadable(r response) string {
	for _, version := range r.versions {
		zip, err := target.ForVersion(module.Version{Path: r.target.Path, Version: version}, target.Zip)
		fetched := slices.ContainsFunc(j.w.origin.history(), func(f fetch) bool { return f.target == zip && !f.start.After(r.end) })
		if err != nil || !fetched && !slices.ContainsFunc(j.nodes, func(m *machine) bool { return m.disk.hasHad(zip.String()) }) {
			return "I13 offered " + version + ", whose zip no node has had"
		}
	}
	return ""
}

// judgeTime holds the time that an object took against what its seeker may have to wait
// for, 3 s for each node that is silent: all that were, in the region and elsewhere.
func (j *journal) checkLatency(r response) string {
	took := r.end.Sub(r.start)
	if took <= maxLocalLatency || !j.always(r.start, r.end, func(e epoch) bool { return e.alive[r.gateway] == r.boot }) {
		return ""
	}
	id := j.copyFor(r)
	switch {
	case id == "":
		return ""
	case j.w.machines[id].region == j.w.machines[r.gateway].region:
		return fmt.Sprintf("took %s, although %s of its region had a copy all the time", took, id)
	case took > maxRemoteLatency && !j.upstreamWasSlow(r):
		return fmt.Sprintf("took %s, although %s had a copy all the time", took, id)
	default:
		return ""
	}
}

// waited tells whether upstream was slow to answer or to fail, as it is too for a member that is cut
// off from it in the middle of a body: it is waited for before other regions are asked.
func (j *journal) upstreamWasSlow(r response) bool {
	mod, _ := indexOf(r.target)
	return !j.always(r.start.Add(-sharedFillWindow), r.end, func(e epoch) bool {
		for id := range e.alive {
			if !e.reachesUpstream[id] {
				return false
			}
		}
		return !slices.Contains([]upstreamState{upstreamSlow, upstreamHangs, upstreamStalls}, e.upstreamStates[mod])
	})
}

// judgeAbsence holds a "no" against what upstream said of late.
func (j *journal) checkAbsence(r response) string {
	if r.cachedOnly || j.maybePurged(r.target, r.start, r.end) {
		return ""
	}
	if strings.Contains(r.cacheStatus, "not_cached") {
		return "a client that may fill was told what is for those that may not"
	}
	mod, version := indexOf(r.target)
	if !r.target.Kind.Immutable() {
		version = 0
	}
	from := r.start.Add(-negativeTTL)
	published, exists := j.w.origin.publishedAt(mod, version)
	if exists && published.Before(from) && !j.wasNotFound(mod, from, r.end) {
		return "a false no: it is there since " + j.at(published)
	}
	return ""
}

// mayBeLost tells whether upstream has said meanwhile that there is no such module.
func (j *journal) wasNotFound(mod int, from, to time.Time) bool {
	return !j.always(from, to, func(e epoch) bool { return e.upstreamStates[mod] != upstreamNotFound })
}

// isOfHeld tells whether a may be made of the versions that are held, as upstream has said of late that there is no
// such module.
func (j *journal) mayBeBuiltFromCache(r response) bool {
	mod, _ := indexOf(r.target)
	return j.wasNotFound(mod, r.start.Add(-maxFreshAge), r.end) && !slices.ContainsFunc(r.versions, func(version string) bool {
		var n int
		_, err := fmt.Sscanf(version, "v1.%d.0", &n)
		_, exists := j.w.origin.publishedAt(mod, n)
		return err != nil || !exists
	})
}

// mustSucceed tells why a request had to end well; "" if it had not.
func (j *journal) mustSucceed(r response) string {
	if r.cachedOnly || !j.always(r.start, r.end, func(e epoch) bool { return e.alive[r.gateway] == r.boot }) {
		return ""
	}
	if id := j.copyFor(r); id != "" {
		return id + " had a copy all the time"
	}
	return j.upstreamFor(r)
}

// copyFor returns a node that has held the target all the time, as a rank of its
// region and within reach of the gateway.
func (j *journal) copyFor(r response) string {
	if !r.target.Kind.Immutable() {
		return ""
	}
	for _, m := range j.w.nodes("") {
		since, ok := r.holders.since[m.id]
		if ok && since.Before(r.start) && j.always(r.start.Add(-gracePeriod), r.end, func(e epoch) bool {
			return e.fullyConnected(r.gateway, m.id) && slices.Contains(j.candidates(e, m.region, r), m.id) && !e.unreadable[m.id]
		}) {
			return m.id
		}
	}
	return ""
}

// askable returns the nodes that are asked for a copy in a region: all ranks in the gateway's
// own, and the replicas elsewhere.
func (j *journal) candidates(e epoch, region string, r response) []string {
	if region != j.w.machines[r.gateway].region {
		return e.replicas(region, r.target)
	}
	return e.ranks(region, r.target)
}

// upstreamFor tells by which way upstream could have been asked all the time.
func (j *journal) upstreamFor(r response) string {
	mod, _ := indexOf(r.target)
	healthy := func(e epoch) bool {
		for id := range e.alive {
			if !e.reachesUpstream[id] {
				return false
			}
		}
		return e.upstreamStates[mod] == upstreamOK || e.upstreamStates[mod] == upstreamSlow
	}
	if !j.always(r.start.Add(-max(gracePeriod, sharedFillWindow)), r.end, healthy) {
		return ""
	}
	for _, m := range j.w.nodes("") {
		if j.always(r.start.Add(-gracePeriod), r.end, func(e epoch) bool { return e.connected(r.gateway, m.id) && !e.unreadable[m.id] }) {
			return "upstream was well and " + m.id + " could be asked"
		}
	}
	return ""
}

// includes reports whether a list has all versions of another, in any order.
func (r *response) includes(other response) bool {
	return len(other.versions) > 0 && !slices.ContainsFunc(other.versions, func(v string) bool { return !slices.Contains(r.versions, v) })
}

// backwards is the second half of I9: no gateway goes back. What is stale may be made
// of what is held, of which the age is not known, so that it only must not
// follow what was fresh.
func (j *journal) checkMonotonic() []string {
	type key struct {
		gateway, target string
		boot            int
	}
	groups := make(map[key][]response)
	for _, r := range j.responses {
		if r.complete && r.status == 200 && !r.cachedOnly && !r.target.Kind.Immutable() && !j.maybePurged(r.target, j.w.start, r.end) {
			k := key{r.gateway, r.target.String(), r.boot}
			groups[k] = append(groups[k], r)
		}
	}
	var violations []string
	for _, all := range groups {
		slices.SortFunc(all, func(a, b response) int { return a.end.Compare(b.end) })
		for i, late := range all {
			for _, early := range all[:i] {
				if !early.stale && early.end.Before(late.start) && late.versionCount < early.versionCount && !j.mayBeBuiltFromCache(late) && !late.includes(early) {
					violations = append(violations, fmt.Sprintf("%s: I9 went back from %d to %d %v, which was said at %s", j.describe(late), early.versionCount, late.versionCount, late.versions, j.at(early.end)))
					break
				}
			}
		}
	}
	slices.Sort(violations)
	return violations
}
