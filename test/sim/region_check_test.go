package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/ring"
)

// regionHistory is a history with a second region, r2, whose only node is n4.
type regionHistory struct {
	*history

	checker *regionWorld
}

func newRegionHistory(t *testing.T) *regionHistory {
	t.Helper()
	h := newHistory(t)
	m := h.add("n4", "r2", "", ring.Node)
	m.boots.Store(1)
	m.running = &process{}
	began := h.journal.epochs[0].at
	h.journal.resetEpochs()
	h.journal.epochs[0].at = began
	h.modes = map[string]ring.FetchMode{"r1": ring.FetchShared, "r2": ring.FetchShared}
	return &regionHistory{h, &regionWorld{World: h.World}}
}

// broken breaks a region's route to upstream from -900 s on, and records that each of the region's
// nodes encountered the fault ten times at hitAt.
func (h *regionHistory) broken(region string, state routeState, hitAt float64) {
	f := &routeFault{scope: region, state: state, hosts: bothHosts, hits: map[incarnation][]time.Time{}}
	for _, m := range h.nodes(region) {
		f.hits[incarnation{m.id, 1}] = slices.Repeat([]time.Time{h.at(hitAt)}, 10)
	}
	h.changeAt(-900, func() { h.origin.setFaults(append(h.origin.activeFaults(), f)) })
}

func (h *regionHistory) drained(id string, holders ...string) {
	h.checker.drains = []*drain{{node: h.machines[id], period: period{from: h.at(-900), to: h.at(-800)}, copies: map[string][]string{testZip: holders}}}
}

func TestRegionChecksDetectViolations(t *testing.T) {
	t.Parallel()
	limited := upstreamError(cacheapi.Busy, "429")
	late := func(r *response) { r.end = r.start.Add(maxHealthyLatency + time.Second) }
	const publishedMod, absentMod = "example.com/m1/@v/v1.0.0.mod", "example.com/m1/@v/v1.99.0.mod"
	const absentZip = "example.com/m1/@v/v1.99.0.zip"
	busy := func(name string, down ...string) func(*regionHistory) {
		return func(h *regionHistory) {
			for _, id := range down {
				h.changeAt(-900, func() { h.machines[id].running = nil })
			}
			h.responded(name, -800, func(r *response) { r.status = 503 })
		}
	}
	for name, tt := range map[string]struct {
		write func(h *regionHistory)
		want  string // expected invariant; "" for no violation
	}{
		"failure although another region can fetch": {func(h *regionHistory) {
			h.broken("r1", routeRefused, -900)
			h.responded(testZip, -899, failed)
		}, "R1"},
		"failure while the other region is local": {func(h *regionHistory) {
			h.modes["r2"] = ring.FetchLocal
			h.broken("r1", routeRefused, -900)
			h.responded(testZip, -899, failed)
		}, ""},
		"failure after a 429": {func(h *regionHistory) {
			h.fetched("n4", testZip, -800, -799.5, limited)
			h.responded(testZip, -800, failed)
		}, ""},
		"503 for an absent file while a region is down":   {busy(absentMod, "n4"), ""},
		"503 for an absent file while all regions are up": {busy(absentMod), "R1"},
		"503 for a published file while a region is down": {busy(publishedMod, "n4"), "R1"},
		"503 for an absent zip while a region is down":    {busy(absentZip, "n4"), "R1"},
		"503 for an absent zip without nodes":             {busy(absentZip, "n1", "n2", "n3", "n4"), ""},
		"503 for a published zip without nodes":           {busy(testZip, "n1", "n2", "n3", "n4"), "R2"},
		"waiting for a known fault": {func(h *regionHistory) {
			h.broken("r2", routeDropped, -850)
			h.responded(testZip, -800, late)
		}, "R3"},
		"waiting for a new fault": {func(h *regionHistory) {
			h.broken("r2", routeDropped, -800)
			h.responded(testZip, -800, late)
		}, ""},
		"slow region fetches for a fast one": {func(h *regionHistory) {
			h.broken("r2", routeSlow, -850)
			h.fetched("n4", testZip, -800, -799, nil)
		}, "R3"},
		"healthy regions fetch twice": {func(h *regionHistory) {
			h.fetched("n4", testZip, -900, -899, nil)
			h.fetched("n1", testZip, -800, -799, nil)
		}, "R4"},
		"each region fetches for itself": {func(h *regionHistory) {
			h.modes["r1"] = ring.FetchNearest
			h.fetched("n1", testZip, -900, -899, nil)
			h.modes["r2"] = ring.FetchNearest
			h.fetched("n4", testZip, -800, -799, nil)
			h.origin.fetches[1].region = "r2"
		}, ""},
		"another region fetches for a healthy one": {func(h *regionHistory) {
			h.modes["r1"] = ring.FetchNearest
			h.fetched("n4", testZip, -800, -799, nil)
		}, "R9"},
		"429 retried from another region": {func(h *regionHistory) {
			h.fetched("n4", testZip, -800, -799.8, limited)
			h.fetched("n1", testZip, -799.7, -799.5, nil)
			h.responded(testZip, -800, nil)
		}, "R5"},
		"drain leaves two copies":          {func(h *regionHistory) { h.drained("n1", "n2", "n3") }, ""},
		"drain leaves one in its region":   {func(h *regionHistory) { h.drained("n1", "n2", "n4") }, "R6"},
		"retired region leaves two copies": {func(h *regionHistory) { h.drained("n4", "n1", "n2") }, ""},
		"retired region leaves no copy":    {func(h *regionHistory) { h.drained("n4") }, "R6"},
		"local region fetches for another": {func(h *regionHistory) {
			h.modes["r2"] = ring.FetchLocal
			h.fetched("n4", testZip, -800, -799, nil)
		}, "R8"},
		"remote region fetches": {func(h *regionHistory) {
			h.modes["r1"] = ring.FetchRemote
			h.fetched("n1", testZip, -800, -799, nil)
		}, "R8"},
		"remote region fetches as the last resort": {func(h *regionHistory) {
			h.modes["r1"] = ring.FetchRemote
			h.broken("r2", routeRefused, -900)
			h.fetched("n1", testZip, -800, -799, nil)
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newRegionHistory(t)
			tt.write(h)
			h.checker.check()
			found := h.checker.found
			if (len(found) == 0) != (tt.want == "") || slices.ContainsFunc(found, func(v violation) bool { return v.invariant != tt.want }) {
				t.Errorf("got %q, want %q", found, tt.want)
			}
		})
	}
}
