package sim

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/node/copies"
	"github.com/ringmod/ringmod/ring"
)

// needless is I4: no member fetches what a rank of the region has.
func (j *journal) checkUnneededFetches(fetches []fetch) []string {
	var violations []string
	for _, f := range fetches {
		by := j.w.machines[f.by]
		switch {
		case !by.isNode():
			if id := j.reachableRank(f); id != "" {
				violations = append(violations, fmt.Sprintf("%s %s: I4 by itself, although %s could be asked", j.at(f.start), &f, id))
			}
		case f.target.Kind.Immutable():
			if id := j.holderFor(f); id != "" {
				violations = append(violations, fmt.Sprintf("%s %s for region %s: I4 %s had a copy all the time", j.at(f.start), &f, f.region, id))
			}
		}
	}
	return violations
}

// anyNode returns a rank that a gateway could have asked.
func (j *journal) reachableRank(f fetch) string {
	for _, m := range j.w.nodes("") {
		if j.always(f.start.Add(-gracePeriod), f.start, func(e epoch) bool {
			return e.fullyConnected(f.by, m.id) && !e.unreadable[m.id] && slices.Contains(e.ranks(m.region, f.target), m.id)
		}) {
			return m.id
		}
	}
	return ""
}

// rumoured tells whether a member that had lost sight of a member has come back within
// the last minute, and may have told others that it is dead. It is until the member
// hears of that and contradicts.
func (j *journal) mayBeReportedDead(id string, at time.Time) bool {
	lostContact := make(map[string]bool)
	for i, e := range j.during(at.Add(-gracePeriod), at) {
		for other := range j.w.machines {
			sees := e.fullyConnected(other, id)
			if sees && lostContact[other] {
				return true
			}
			// A member that was not there in the beginning may have been frozen, and then takes all for
			// dead that have not answered it meanwhile.
			lostContact[other] = !sees && (e.up(other) || e.frozen[other] || i == 0 || lostContact[other])
		}
	}
	return false
}

// holderFor returns a rank of the region on whose behalf f was made that held the
// target, within reach of the members that may have looked for it there.
func (j *journal) holderFor(f fetch) string {
	region := j.w.machines[f.by].region
	if !f.target.Kind.Sumdb() { // else the member wants it for itself, to verify something
		region = cmp.Or(f.region, region)
	}
	requesters := j.possibleRequesters(f, region)
	for _, m := range j.w.nodes(region) {
		since, ok := f.since[m.id]
		if ok && since.Before(f.start.Add(-2*time.Second)) && j.always(f.start.Add(-gracePeriod), f.start, func(e epoch) bool {
			unreachable := func(id string) bool { return !e.fullyConnected(id, m.id) }
			return e.up(f.by) && !e.unreadable[m.id] && slices.Contains(e.ranks(region, f.target), m.id) && !slices.ContainsFunc(requesters, unreachable)
		}) && !j.mayBeReportedDead(m.id, f.start) {
			return m.id
		}
	}
	return ""
}

// seekers returns all members of the region that were there when f began, any of which
// may have asked for it, and the one that fetched where that is of the region.
func (j *journal) possibleRequesters(f fetch, region string) []string {
	var all []string
	if j.w.machines[f.by].region == region {
		all = []string{f.by} // it may be frozen
	}
	for _, e := range j.during(f.start, f.start) {
		for id := range e.alive {
			if j.w.machines[id].region == region {
				all = append(all, id)
			}
		}
	}
	return all
}

// repeated is I3: see the package.
func (j *journal) checkRepeatedFetches(fetches []fetch) []string {
	groups := make(map[string][]fetch)
	for _, f := range fetches {
		if j.w.machines[f.by].isNode() {
			key := j.fetchScope(f) + " " + f.target.String()
			groups[key] = append(groups[key], f)
		}
	}
	var violations []string
	for _, all := range groups {
		slices.SortFunc(all, func(a, b fetch) int { return a.start.Compare(b.start) })
		if all[0].target.Kind.Immutable() {
			violations = append(violations, j.checkImmutableFetches(all)...)
		} else {
			violations = append(violations, j.checkMutableFetches(all)...)
		}
	}
	slices.Sort(violations)
	return violations
}

// pool returns the region of a fetch if that region fetches only for itself, and otherwise "".
func (j *journal) fetchScope(f fetch) string {
	if region := j.w.machines[f.by].region; j.w.modes[region] == ring.FetchLocal {
		return region
	}
	return ""
}

// tooMany is I3 for what does not change.
func (j *journal) checkImmutableFetches(all []fetch) []string {
	for k, f := range all {
		allowed := 1 + j.disturbances(all[0].start.Add(-gracePeriod), f.start) + f.lost - all[0].lost
		failed := false
		for _, before := range all[:k] {
			failed = failed || before.failed(f.start)
			if before.failed(f.start) || !j.storable(before) || !j.verifiable(before) {
				allowed++
			}
		}
		if failed || !j.noRouteFaults(all[0].start, f.start) {
			allowed += len(j.w.regions()) - 1
		}
		if k+1 > allowed {
			return []string{fmt.Sprintf("%s %s: I3 for the %d. time, %d allowed: %s", j.at(f.start), &f, k+1, allowed, j.formatFetches(all[:k+1]))}
		}
	}
	return nil
}

// tooOften is I3 for what changes: once in the time after which it is asked for anew.
func (j *journal) checkMutableFetches(all []fetch) []string {
	for k, f := range all[1:] {
		last := all[k]
		if !last.failed(f.start) && j.storable(last) && f.start.Sub(last.start) < 45*time.Second-2*time.Second &&
			j.noRouteFaults(last.start, f.start) && j.disturbances(last.start.Add(-gracePeriod), f.start.Add(watchInterval)) == 0 {
			return []string{fmt.Sprintf("%s %s: I3 before the last answer was old: %s", j.at(f.start), &f, j.formatFetches(all[:k+2]))}
		}
	}
	return nil
}

// kept tells whether the disk of the member that fetched was there to keep it, all the time.
func (j *journal) storable(f fetch) bool {
	end := f.start.Add(gracePeriod)
	return j.always(f.start.Add(-sharedFillWindow), end, func(e epoch) bool { return !e.unwritable[f.by] && !e.unreadable[f.by] })
}

// verifiable reports whether all routes to the checksum database worked when a fetch ended.
func (j *journal) verifiable(f fetch) bool {
	return j.always(f.end, f.end.Add(time.Second), func(e epoch) bool {
		return !slices.ContainsFunc(e.faults, func(f *routeFault) bool { return f.hosts&sumdbHost != 0 && f.state > routeSlow })
	})
}

func (j *journal) formatFetches(all []fetch) string {
	var text []string
	for _, f := range all {
		end := "running"
		if !f.end.IsZero() {
			end = j.at(f.end)
		}
		text = append(text, fmt.Sprintf("%s to %s by %s (%v)", j.at(f.start), end, f.by, f.err))
	}
	return strings.Join(text, ", ")
}

// disturbances adds up what may have given members another opinion about which
// coordinates.
func (j *journal) disturbances(from, to time.Time) int {
	sum := 0
	for _, e := range j.epochs[1:] {
		if !e.at.Before(from) && !e.at.After(to) {
			sum += e.weight
		}
	}
	return sum
}

// hops is I6.
func (j *journal) checkHops() []string {
	var violations []string
	for _, c := range j.calls {
		if c.hops > 2 {
			violations = append(violations, fmt.Sprintf("%s %s was asked for %s with %d hops left: I6", j.at(c.at), c.node, c.target, c.hops))
		}
	}
	return violations
}

// rush is I8: what a node pulls stays below its limit in every window, but for what
// its pullers read before they pay for it.
func (j *journal) checkPullRate() []string {
	const reads = 5 * 64 << 10
	rate := float64(cmp.Or(j.w.pullRate, copies.DefaultRate))
	type processKey struct {
		by   string
		boot int
	}
	debt, last := make(map[processKey]float64), make(map[processKey]time.Time)
	for _, p := range j.pulls {
		key := processKey{p.by, p.boot}
		debt[key] = max(0, debt[key]-rate*p.at.Sub(last[key]).Seconds()) + float64(p.n)
		last[key] = p.at
		if debt[key] > rate/20+reads {
			return []string{fmt.Sprintf("%s %s: I8 pulls faster than %.0f bytes/s, %.0f too many", j.at(p.at), p.by, rate, debt[key])}
		}
	}
	return nil
}
