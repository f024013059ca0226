package sim

import (
	"cmp"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/ring"
)

const (
	// routeRecoveryTime is how long members may avoid a route after it has recovered.
	routeRecoveryTime = 3 * time.Minute
	// faultReactionTime is how long the cluster may take to react after a node has encountered a
	// route fault.
	faultReactionTime = 15 * time.Second
	// startupGrace is how long a gateway may fail requests after its process starts.
	startupGrace = 5 * time.Second
	// maxHealthyLatency is the maximum duration of a request that does not have to wait for a
	// faulty route.
	maxHealthyLatency = 3 * time.Second
)

// classify converts messages from the checks that are common to all plans into violations. It
// derives each invariant's name from the message text.
func classify(findings []string) (all []violation) {
	label := regexp.MustCompile(`\bI\d+\b|after healing|no object|false no|took`)
	names := map[string]string{"after healing": "Healing", "no object": "Availability", "false no": "Absence", "took": "Latency"}
	for _, text := range findings {
		found := label.FindString(text)
		all = append(all, violation{cmp.Or(names[found], found, "other"), text})
	}
	return all
}

// healthy reports whether all nodes of the placement are running and all running members are fully
// connected.
func (e epoch) healthy() bool {
	for _, m := range e.view.Members() {
		if !e.up(m.ID) {
			return false
		}
	}
	for a := range e.alive {
		for b := range e.alive {
			if !e.fullyConnected(a, b) {
				return false
			}
		}
	}
	return true
}

// noRouteFaults reports whether all routes were free of faults between from and to, and during the
// preceding routeRecoveryTime.
func (j *journal) noRouteFaults(from, to time.Time) bool {
	return j.always(from.Add(-routeRecoveryTime), to, func(e epoch) bool { return len(e.faults) == 0 })
}

// membershipStable reports whether all members were connected, and none joined, left or changed
// state, between from and to or shortly before.
func (j *journal) membershipStable(from, to time.Time) bool {
	return j.always(from.Add(-gracePeriod), to, epoch.healthy) && j.disturbances(from.Add(-faultReactionTime), to.Add(watchInterval)) == 0
}

// upstreamConnected reports whether no network partition separated a member from upstream between
// from and to, or during the preceding routeRecoveryTime. Route faults do not count.
func (j *journal) upstreamConnected(from, to time.Time) bool {
	return j.always(from.Add(-routeRecoveryTime), to, func(e epoch) bool {
		for id := range e.alive {
			if !e.reachesUpstream[id] && e.route(j.w.machines[id]) <= routeSlow {
				return false
			}
		}
		return true
	})
}

// check checks the invariants that need the whole history.
func (w *regionWorld) check() {
	fetches := w.origin.history()
	for _, r := range w.journal.responses {
		if r.cachedOnly || r.disconnected || !w.journal.always(r.start, r.end, func(e epoch) bool { return e.alive[r.gateway] == r.boot }) {
			continue
		}
		if r.complete && slices.Contains([]int{http.StatusOK, http.StatusNotFound, http.StatusGone}, r.status) {
			w.checkDelay(r)
		} else if !throttled(r, fetches) && !w.journal.isUnconfirmedAbsence(r) {
			w.checkFailure(r)
		}
	}
	for i, f := range fetches {
		if mod, _ := indexOf(f.target); mod < 0 {
			continue
		}
		w.checkMode(f)
		w.checkNearest(f)
		if f.target.Kind.Immutable() && !f.target.Kind.Sumdb() {
			w.checkSlowRoute(f)
			w.checkRepeat(f, fetches[:i])
		}
	}
	for _, d := range w.drains {
		w.checkDrain(d)
	}
}

// throttled reports whether upstream returned 429 for r's target during r, or so recently that
// Retry-After still applied.
func throttled(r response, fetches []fetch) bool {
	return slices.ContainsFunc(fetches, func(f fetch) bool {
		return f.target == r.target && isLimited(f) && !f.end.After(r.end) && f.end.After(r.start.Add(-retryAfter))
	})
}

func isLimited(f fetch) bool { return f.err != nil && cacheapi.ReasonOf(f.err) == cacheapi.Busy }

func (w *regionWorld) fetchesForAll(region string) bool {
	return w.modes[region] == ring.FetchNearest || w.modes[region] == ring.FetchShared
}

// fetcherFor returns a node that could have fetched r's target, or "". From the given time until r
// ended, the node's route must have been no worse than the given state.
func (w *regionWorld) fetcherFor(r response, worst routeState, from time.Time) string {
	gw := w.machines[r.gateway]
	for _, m := range w.nodes("") {
		eligible := m.region == gw.region || w.fetchesForAll(m.region)
		reachable := func(e epoch) bool {
			return e.up(m.id) && !e.frozen[gw.id] && (!e.up(gw.id) || e.fullyConnected(gw.id, m.id))
		}
		if eligible && w.journal.always(r.start.Add(-gracePeriod), r.end, reachable) && w.journal.always(from, r.end, func(e epoch) bool {
			return e.reachesUpstream[m.id] && e.route(m) <= worst && slices.Contains(e.ranks(m.region, r.target), m.id)
		}) {
			return m.id
		}
	}
	return ""
}

// checkFailure checks that a failed request was allowed to fail: neither a node (invariant R1) nor
// the gateway itself (invariant R2) could have fetched the target.
func (w *regionWorld) checkFailure(r response) {
	j := w.journal
	// A newly added gateway gets a longer grace period, because it may start while its seeds are
	// down.
	grace := startupGrace
	if r.boot == 1 {
		grace = gracePeriod
	}
	if !j.always(r.start.Add(-grace), r.start, func(e epoch) bool { return e.alive[r.gateway] == r.boot }) {
		return
	}
	if id := w.fetcherFor(r, routeSlow, r.start); id != "" {
		w.violate("R1", "%s (%v), although %s could fetch it", j.describe(r), r.err, id)
		return
	}
	if r.status == http.StatusServiceUnavailable && r.target.Kind == target.Zip && j.checkAbsence(r) == "" {
		return // without a node, the gateway cannot rule out a stored copy
	}
	if w.hasJoined(r) && j.always(r.start, r.end, func(e epoch) bool {
		return e.reachesUpstream[r.gateway] && !slices.ContainsFunc(w.nodes(""), func(m *machine) bool { return e.connected(r.gateway, m.id) })
	}) {
		w.violate("R2", "%s (%v), although the gateway could reach upstream", j.describe(r), r.err)
	}
}

// hasJoined reports whether r's gateway had been connected to all nodes at some time before the
// request, possibly in an earlier process.
func (w *regionWorld) hasJoined(r response) bool {
	return slices.ContainsFunc(w.journal.epochs, func(e epoch) bool {
		until := e.at.Add(startupGrace)
		return until.Before(r.start) && w.journal.always(e.at, until, func(e epoch) bool { return e.up(r.gateway) && e.healthy() })
	})
}

// checkDelay checks the first part of invariant R3: once the nodes have had time to react to a
// route fault, requests must be fast again. It skips r if a member has used a slow route.
func (w *regionWorld) checkDelay(r response) {
	j := w.journal
	if r.end.Sub(r.start) <= maxHealthyLatency || !j.membershipStable(r.start, r.end) || !j.upstreamConnected(r.start, r.end) {
		return
	}
	for _, e := range j.during(r.start, r.end) {
		for _, f := range e.faults {
			for id, boot := range e.alive {
				by := incarnation{id, boot}
				if f.hitsBefore(by, r.end) > 0 && (f.state == routeSlow || f.hitsBefore(by, r.start.Add(-faultReactionTime)) == 0) {
					return
				}
			}
		}
	}
	if id := w.fetcherFor(r, routeOK, r.start.Add(-gracePeriod)); id != "" {
		w.violate("R3", "%s: too slow, although all faults were known and %s could fetch it", j.describe(r), id)
	}
}

// checkSlowRoute checks invariant R3 for slow routes: a node that has measured its route as slow
// must not fetch for a faster region.
func (w *regionWorld) checkSlowRoute(f fetch) {
	const samples = 10 // requests after which a node must have measured the route's latency
	j, by := w.journal, w.machines[f.by]
	if f.region == "" || f.region == by.region || w.modes[f.region] == ring.FetchRemote || !j.membershipStable(f.start, f.start) || !j.upstreamConnected(f.start, f.start) {
		return
	}
	fault := worstFault(j.during(f.start, f.start)[0].faults, by.id, by.region, moduleHost)
	if fault == nil || fault.state != routeSlow || fault.hitsBefore(incarnation{f.by, f.boot}, f.start.Add(-faultReactionTime)) < samples {
		return
	}
	nodes := w.nodes(f.region)
	if j.always(f.start.Add(-routeRecoveryTime), f.start, func(e epoch) bool {
		return !slices.ContainsFunc(nodes, func(m *machine) bool { return !e.up(m.id) || e.route(m) != routeOK })
	}) {
		w.violate("R3", "%s %s over a route that is known to be slow, for the faster region %s", j.at(f.start), &f, f.region)
	}
}

// checkRepeat checks that a target is not fetched again after a successful fetch (R4), or retried
// from another region after a 429 (R5). It applies only while membership is stable.
func (w *regionWorld) checkRepeat(f fetch, earlier []fetch) {
	j := w.journal
	earlier = slices.DeleteFunc(slices.Clone(earlier), func(other fetch) bool { return other.target != f.target || j.fetchScope(other) != j.fetchScope(f) })
	if len(earlier) == 0 || !j.membershipStable(f.start, f.start) {
		return
	}
	last := earlier[len(earlier)-1]
	if !j.membershipStable(last.start, last.start) {
		return
	}
	region := w.machines[last.by].region
	healthy := j.noRouteFaults(last.start, f.start) && j.upstreamConnected(last.start, f.start)
	switch {
	case healthy && last.err == nil && !w.lost[region]:
		w.violate("R4", "%s %s again: %s", j.at(f.start), &f, j.formatFetches(append(earlier, f)))
	case isLimited(last) && !last.end.After(f.start) && region != w.machines[f.by].region && w.requestsDuring(f.target, last.start, f.start) == 1:
		w.violate("R5", "%s %s after a 429 in %s: %s", j.at(f.start), &f, region, j.formatFetches(append(earlier, f)))
	}
}

func (w *regionWorld) requestsDuring(t target.Target, from, to time.Time) (n int) {
	for _, r := range w.journal.responses {
		if r.target == t && !r.start.After(to) && !r.end.Before(from) {
			n++
		}
	}
	return n
}

// hasAlternative reports whether r's gateway could reach a node in the target's preference order,
// either in the gateway's region or in a region without --fetch local. If not, a region with
// --fetch local is allowed to fetch for that gateway, to avoid a failed build.
func (w *regionWorld) hasAlternative(r response) bool {
	j, region := w.journal, w.machines[r.gateway].region
	return slices.ContainsFunc(w.nodes(""), func(m *machine) bool {
		return (m.region == region || w.modes[m.region] != ring.FetchLocal) && !j.mayBeReportedDead(m.id, r.start) &&
			j.always(r.start.Add(-gracePeriod), r.end, func(e epoch) bool {
				return e.fullyConnected(r.gateway, m.id) && slices.Contains(e.ranks(m.region, r.target), m.id)
			})
	})
}

// checkMode checks invariant R8: fetch f must be permitted by the fetch mode of its region.
func (w *regionWorld) checkMode(f fetch) {
	j, by := w.journal, w.machines[f.by]
	if !by.isNode() {
		return
	}
	switch w.modes[by.region] {
	case ring.FetchLocal:
		// A checksum lookup can be caused by a request for any file of its version.
		if !w.completesModule(f) && !slices.ContainsFunc(j.responses, func(r response) bool {
			region := w.machines[r.gateway].region
			mayCause := r.target.Version == f.target.Version || !r.target.Kind.Immutable()
			return r.target.Path == f.target.Path && !r.start.After(f.start) && mayCause &&
				(region == by.region && (f.region == "" || f.region == region) || region != by.region && !w.hasAlternative(r))
		}) {
			w.violate("R8", "%s %s for region %s, although %s is local", j.at(f.start), &f, f.region, by.region)
		}
	case ring.FetchRemote:
		for _, m := range w.nodes("") {
			if w.fetchesForAll(m.region) && !j.mayBeReportedDead(m.id, f.start) && j.always(f.start.Add(-gracePeriod), f.start, func(e epoch) bool {
				return e.fullyConnected(by.id, m.id) && e.reachesUpstream[m.id] && slices.Contains(e.ranks(m.region, f.target), m.id)
			}) {
				w.violate("R8", "%s %s, although %s is remote and %s could fetch it", j.at(f.start), &f, by.region, m.id)
				return
			}
		}
	}
}

// checkNearest checks invariant R9: no other region fetches for a healthy region with --fetch nearest.
func (w *regionWorld) checkNearest(f fetch) {
	j, by := w.journal, w.machines[f.by]
	if f.region == "" || f.region == by.region || w.modes[f.region] != ring.FetchNearest {
		return
	}
	hasNode := j.always(f.start.Add(-gracePeriod), f.start, func(e epoch) bool {
		return slices.ContainsFunc(e.view.Members(), func(m ring.Member) bool { return m.Region == f.region && m.State == ring.Active })
	})
	if hasNode && j.membershipStable(f.start, f.start) && j.noRouteFaults(f.start, f.start) && j.upstreamConnected(f.start, f.start) {
		w.violate("R9", "%s %s for region %s, which is healthy and has --fetch nearest", j.at(f.start), &f, f.region)
	}
}

// completesModule reports whether f can be for the list or the latest go.mod of a module whose zip its own region stores.
func (w *regionWorld) completesModule(f fetch) bool {
	region := w.machines[f.by].region
	mod, _ := indexOf(f.target)
	isForOwnRegion := f.region == "" || f.region == region
	if !isForOwnRegion || f.target.Kind == target.Zip || f.target.Path != modulePath(mod) {
		return false
	}
	for version := range w.origin.count(mod) {
		if slices.ContainsFunc(w.nodes(region), func(m *machine) bool { return m.disk.hasHad(file(mod, version, ".zip").String()) }) {
			return true
		}
	}
	return false
}

// checkDrain checks invariant R6: the drain finished, and enough other nodes have copies of the
// drained node's objects.
func (w *regionWorld) checkDrain(d *drain) {
	if d.to.IsZero() {
		w.violate("R6", "the drain of %s did not finish: %v", d.node.id, d.err)
		return
	}
	// Copies on draining nodes do not count.
	staying := func(id string) bool {
		return !slices.ContainsFunc(w.drains, func(other *drain) bool { return other.node.id == id && other.from.Before(d.to) })
	}
	e, size := w.journal.during(d.to, d.to)[0], map[string]int{}
	for _, m := range e.view.Members() {
		if staying(m.ID) && m.State == ring.Active {
			size[m.Region]++
		}
	}
	retired := size[d.node.region] == 0
	for _, name := range slices.Sorted(maps.Keys(d.copies)) {
		count, enough := map[string]int{}, false
		for _, id := range d.copies[name] {
			if region := w.machines[id].region; staying(id) && (retired || region == d.node.region) {
				count[region]++
				enough = enough || count[region] >= min(w.spec.Replicas, size[region])
			}
		}
		if !enough && !strings.HasPrefix(name, "sumdb/") {
			w.violate("R6", "%s %s has left, but only %v have %s", w.journal.at(d.to), d.node.id, d.copies[name], name)
		}
	}
}
