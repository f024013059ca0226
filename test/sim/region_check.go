package sim

import (
	"cmp"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/ring"
)

const (
	// recovering is how long members may avoid a route after it has recovered.
	recovering = 3 * time.Minute
	// learning is how long the cluster may take to act on a fault that a node has met.
	learning = 15 * time.Second
	// starting is how long a gateway may fail requests after its process starts.
	starting = 5 * time.Second
	// prompt is how long a request may take if it does not wait for a faulty route.
	prompt = 3 * time.Second
)

// classify labels the findings of the general checks with their invariants.
func classify(findings []string) (all []violation) {
	label := regexp.MustCompile(`\bI\d+\b|after healing|no object|false no|took`)
	names := map[string]string{"after healing": "Healing", "no object": "Availability", "false no": "Absence", "took": "Latency"}
	for _, text := range findings {
		found := label.FindString(text)
		all = append(all, violation{cmp.Or(names[found], found, "other"), text})
	}
	return all
}

// whole reports whether all nodes of the placement are running, and all running members are connected.
func (e epoch) whole() bool {
	for _, m := range e.view.Members() {
		if !e.up(m.ID) {
			return false
		}
	}
	for a := range e.alive {
		for b := range e.alive {
			if !e.close(a, b) {
				return false
			}
		}
	}
	return true
}

// similar reports whether no route had a fault during a period or shortly before it.
func (b *book) similar(from, to time.Time) bool {
	return b.always(from.Add(-recovering), to, func(e epoch) bool { return len(e.faults) == 0 })
}

// steady reports whether the members had no reason to disagree about each other during a period.
func (b *book) steady(from, to time.Time) bool {
	return b.always(from.Add(-settling), to, epoch.whole) && b.disturbances(from.Add(-learning), to.Add(watching)) == 0
}

// uncut reports whether no partition separated a member from upstream during a period or shortly before it.
func (b *book) uncut(from, to time.Time) bool {
	return b.always(from.Add(-recovering), to, func(e epoch) bool {
		for id := range e.alive {
			if !e.out[id] && e.route(b.w.machines[id]) <= routeSlow {
				return false
			}
		}
		return true
	})
}

// check checks the invariants that need the whole history.
func (w *regionWorld) check() {
	fetches := w.out.history()
	for _, a := range w.book.answers {
		if a.cached || a.left || !w.book.always(a.start, a.end, func(e epoch) bool { return e.alive[a.gateway] == a.boot }) {
			continue
		}
		if a.whole && slices.Contains([]int{http.StatusOK, http.StatusNotFound, http.StatusGone}, a.status) {
			w.checkDelay(a)
		} else if !throttled(a, fetches) {
			w.checkFailure(a)
		}
	}
	for i, f := range fetches {
		if mod, _ := place(f.target); mod < 0 {
			continue
		}
		w.checkMode(f)
		if f.target.Kind.Immutable() && !f.target.Kind.Sumdb() {
			w.checkSlowRoute(f)
			w.checkRepeat(f, fetches[:i])
		}
	}
	for _, d := range w.drains {
		w.checkDrain(d)
	}
}

// throttled reports whether upstream rate limited the file of a request.
func throttled(a answer, fetches []fetch) bool {
	return slices.ContainsFunc(fetches, func(f fetch) bool {
		return f.target == a.target && isLimited(f) && !f.end.After(a.end) && f.end.After(a.start.Add(-retryAfter))
	})
}

func isLimited(f fetch) bool { return f.err != nil && cache.ReasonOf(f.err) == cache.Busy }

// fetcherFor returns a node that could fetch for a request, or "". Its route must have been no worse
// than the given state from a time until the end of the request.
func (w *regionWorld) fetcherFor(a answer, worst routeState, from time.Time) string {
	gw := w.machines[a.gateway]
	for _, m := range w.nodes("") {
		willing := m.region == gw.region || w.modes[m.region] == ring.FetchShared
		reachable := func(e epoch) bool {
			return e.up(m.id) && !e.still[gw.id] && (!e.up(gw.id) || e.close(gw.id, m.id))
		}
		if willing && w.book.always(a.start.Add(-settling), a.end, reachable) && w.book.always(from, a.end, func(e epoch) bool {
			return e.out[m.id] && e.route(m) <= worst && slices.Contains(e.ranks(m.region, a.target), m.id)
		}) {
			return m.id
		}
	}
	return ""
}

// checkFailure checks R1 and R2.
func (w *regionWorld) checkFailure(a answer) {
	b := w.book
	// The first process of an added gateway may start while its seeds are down.
	grace := starting
	if a.boot == 1 {
		grace = settling
	}
	if !b.always(a.start.Add(-grace), a.start, func(e epoch) bool { return e.alive[a.gateway] == a.boot }) {
		return
	}
	if id := w.fetcherFor(a, routeSlow, a.start); id != "" {
		w.violate("R1", "%s (%v), although %s could fetch it", b.describe(a), a.err, id)
		return
	}
	if w.hasJoined(a) && b.always(a.start, a.end, func(e epoch) bool {
		return e.out[a.gateway] && !slices.ContainsFunc(w.nodes(""), func(m *machine) bool { return e.connected(a.gateway, m.id) })
	}) {
		w.violate("R2", "%s (%v), although the gateway could reach upstream", b.describe(a), a.err)
	}
}

// hasJoined reports whether any process of a request's gateway had been connected to all nodes before.
func (w *regionWorld) hasJoined(a answer) bool {
	return slices.ContainsFunc(w.book.epochs, func(e epoch) bool {
		until := e.at.Add(starting)
		return until.Before(a.start) && w.book.always(e.at, until, func(e epoch) bool { return e.up(a.gateway) && e.whole() })
	})
}

// checkDelay checks R3 for routes that drop packets.
func (w *regionWorld) checkDelay(a answer) {
	b := w.book
	if a.end.Sub(a.start) <= prompt || !b.steady(a.start, a.end) || !b.uncut(a.start, a.end) {
		return
	}
	for _, e := range b.during(a.start, a.end) {
		for _, f := range e.faults {
			for id, boot := range e.alive {
				by := incarnation{id, boot}
				if f.hitsBefore(by, a.end) > 0 && (f.state == routeSlow || f.hitsBefore(by, a.start.Add(-learning)) == 0) {
					return
				}
			}
		}
	}
	if id := w.fetcherFor(a, routeOK, a.start.Add(-settling)); id != "" {
		w.violate("R3", "%s: too slow, although all faults were known and %s could fetch it", b.describe(a), id)
	}
}

// checkSlowRoute checks R3 for slow routes.
func (w *regionWorld) checkSlowRoute(f fetch) {
	const samples = 10 // requests after which a node must know its latency
	b, by := w.book, w.machines[f.by]
	if f.region == "" || f.region == by.region || w.modes[f.region] == ring.FetchRemote || !b.steady(f.start, f.start) || !b.uncut(f.start, f.start) {
		return
	}
	fault := worstFault(b.during(f.start, f.start)[0].faults, by.id, by.region, moduleHost)
	if fault == nil || fault.state != routeSlow || fault.hitsBefore(incarnation{f.by, f.boot}, f.start.Add(-learning)) < samples {
		return
	}
	nodes := w.nodes(f.region)
	if b.always(f.start.Add(-recovering), f.start, func(e epoch) bool {
		return !slices.ContainsFunc(nodes, func(m *machine) bool { return !e.up(m.id) || e.route(m) != routeOK })
	}) {
		w.violate("R3", "%s %s over a route that is known to be slow, for the faster region %s", b.at(f.start), &f, f.region)
	}
}

// checkRepeat checks R4 and R5.
func (w *regionWorld) checkRepeat(f fetch, earlier []fetch) {
	b := w.book
	earlier = slices.DeleteFunc(slices.Clone(earlier), func(other fetch) bool { return other.target != f.target || b.pool(other) != b.pool(f) })
	if len(earlier) == 0 || !b.steady(f.start, f.start) {
		return
	}
	last := earlier[len(earlier)-1]
	if !b.steady(last.start, last.start) {
		return
	}
	region := w.machines[last.by].region
	healthy := b.similar(last.start, f.start) && b.uncut(last.start, f.start)
	switch {
	case healthy && last.err == nil && !w.lost[region]:
		w.violate("R4", "%s %s again: %s", b.at(f.start), &f, b.list(append(earlier, f)))
	case isLimited(last) && !last.end.After(f.start) && region != w.machines[f.by].region && w.requestsDuring(f.target, last.start, f.start) == 1:
		w.violate("R5", "%s %s after a 429 in %s: %s", b.at(f.start), &f, region, b.list(append(earlier, f)))
	}
}

func (w *regionWorld) requestsDuring(t target.Target, from, to time.Time) (n int) {
	for _, a := range w.book.answers {
		if a.target == t && !a.start.After(to) && !a.end.Before(from) {
			n++
		}
	}
	return n
}

// hasAlternative reports whether the gateway of a request could use a node without making a local
// region fetch for another. If it could not, that fetch is better than a failed build.
func (w *regionWorld) hasAlternative(a answer) bool {
	b, region := w.book, w.machines[a.gateway].region
	return slices.ContainsFunc(w.nodes(""), func(m *machine) bool {
		return (m.region == region || w.modes[m.region] != ring.FetchLocal) && !b.rumoured(m.id, a.start) &&
			b.always(a.start.Add(-settling), a.end, func(e epoch) bool {
				return e.close(a.gateway, m.id) && slices.Contains(e.ranks(m.region, a.target), m.id)
			})
	})
}

// checkMode checks R8.
func (w *regionWorld) checkMode(f fetch) {
	b, by := w.book, w.machines[f.by]
	if !by.node() {
		return
	}
	switch w.modes[by.region] {
	case ring.FetchLocal:
		// A lookup may be for any file of its version.
		if !slices.ContainsFunc(b.answers, func(a answer) bool {
			region := w.machines[a.gateway].region
			return a.target.Path == f.target.Path && !a.start.After(f.start) && (a.target.Version == f.target.Version || !a.target.Kind.Immutable()) &&
				(region == by.region && (f.region == "" || f.region == region) || region != by.region && !w.hasAlternative(a))
		}) {
			w.violate("R8", "%s %s for region %s, although %s is local", b.at(f.start), &f, f.region, by.region)
		}
	case ring.FetchRemote:
		for _, m := range w.nodes("") {
			if w.modes[m.region] == ring.FetchShared && !b.rumoured(m.id, f.start) && b.always(f.start.Add(-settling), f.start, func(e epoch) bool {
				return e.close(by.id, m.id) && e.out[m.id] && slices.Contains(e.ranks(m.region, f.target), m.id)
			}) {
				w.violate("R8", "%s %s, although %s is remote and %s could fetch it", b.at(f.start), &f, by.region, m.id)
				return
			}
		}
	}
}

// checkDrain checks R6.
func (w *regionWorld) checkDrain(d *drain) {
	if d.to.IsZero() {
		w.violate("R6", "the drain of %s did not finish: %v", d.node.id, d.err)
		return
	}
	// A node whose own drain has begun does not count.
	staying := func(id string) bool {
		return !slices.ContainsFunc(w.drains, func(other *drain) bool { return other.node.id == id && other.from.Before(d.to) })
	}
	e, size := w.book.during(d.to, d.to)[0], map[string]int{}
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
			w.violate("R6", "%s %s has left, but only %v have %s", w.book.at(d.to), d.node.id, d.copies[name], name)
		}
	}
}
