package sim

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/ring"
)

// fetchScenario is a cluster of two regions whose gateways all receive repeated requests for one
// uncached file.
type fetchScenario struct {
	*scenario

	home []*machine // nodes of the file's home region in rank order; the first is the coordinator
}

// Times at which a fault starts: before the first request, or in the middle of a slow fetch.
const (
	beforeFetch = 0
	midFetch    = 6 * time.Second
)

// An extra fetch is allowed only for a node that fails during its fetch or cannot share the result,
// for a region that is cut off, and for a gateway that reaches no node.
func TestMemberFailuresCauseAtMostOneExtraFetch(t *testing.T) {
	t.Parallel()
	if suite.Short() && raced {
		t.Skip("too slow with the race detector")
	}
	for _, row := range []struct {
		name       string
		when       time.Duration
		file       string
		maxFetches int
		do         func(w *fetchScenario)
	}{
		{"nothing happens", beforeFetch, ".zip", 1, func(*fetchScenario) {}},
		{"the first node is frozen", beforeFetch, ".zip", 1, func(w *fetchScenario) { w.freeze(w.home[0]) }},
		{"the first node is frozen", midFetch, ".zip", 2, func(w *fetchScenario) { w.freeze(w.home[0]) }},
		{"the first node is killed", beforeFetch, ".mod", 1, func(w *fetchScenario) { w.kill(w.home[0]) }},
		{"the first node is killed", midFetch, ".mod", 2, func(w *fetchScenario) { w.kill(w.home[0]) }},
		{"regions are cut off from each other", beforeFetch, ".mod", 2, (*fetchScenario).splitRegions},
		{"a gateway is cut off from all nodes", beforeFetch, ".zip", 2, (*fetchScenario).isolateGateway},
		{"a gateway is cut off from all nodes", beforeFetch, ".mod", 2, (*fetchScenario).isolateGateway},
		{"the first disk fails to write", beforeFetch, ".mod", 1, func(w *fetchScenario) { w.failWrites(1) }},
		{"the first disk fails to write", beforeFetch, ".zip", 1, func(w *fetchScenario) { w.failWrites(1) }},
		{"two disks fail to write", beforeFetch, ".mod", 1, func(w *fetchScenario) { w.failWrites(2) }},
		{"the first disk fails", midFetch, ".zip", 2, func(w *fetchScenario) {
			w.home[0].disk.failReads.Store(true)
			w.failWrites(1)
		}},
		{"the first disk hangs", beforeFetch, ".zip", 2, func(w *fetchScenario) { w.hang(1) }},
		{"two disks hang", midFetch, ".mod", 2, func(w *fetchScenario) { w.hang(2) }},
	} {
		t.Run(fmt.Sprintf("%s, %s after %v", row.name, row.file, row.when), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w, name := newFetchScenario(t, row.file)
				if row.when == midFetch {
					w.setUpstreamState(-1, upstreamSlow)
				}
				if row.when == beforeFetch {
					row.do(w)
				} else {
					time.AfterFunc(row.when, func() { row.do(w) })
				}
				w.requestRepeatedly(name, 40*time.Second)
				w.heal()
				w.requestRepeatedly(name, 10*time.Second)
				w.clients.running.Wait()
				for _, r := range w.journal.responses {
					if r.status != 200 || !r.complete || r.mismatch != "" {
						t.Error(w.journal.describe(r), r.err)
					}
				}
				w.shutdown()
				if fetched := w.newFetches(); strings.Count(fetched, short(name)) > row.maxFetches {
					t.Errorf("want at most %d fetches of %s%s", row.maxFetches, name, fetched)
				}
			})
		})
	}
}

func newFetchScenario(t *testing.T, ext string) (w *fetchScenario, name string) {
	t.Helper()
	w = &fetchScenario{scenario: &scenario{World: newWorld(t, 1, ring.DefaultSpec())}}
	w.modes["r1"], w.modes["r2"] = ring.FetchShared, ring.FetchShared
	w.memory = 1 // disables the gateways' memory caches
	w.setDelays(500*time.Microsecond, 20*time.Millisecond)
	w.addMembers("r1", 4, 2)
	w.addMembers("r2", 2, 1)
	for mod := range zipSizes {
		w.origin.publish(mod)
		f := file(mod, 0, ext)
		if e := w.snapshot(); e.view.Next().Home(ring.OfTarget(f)) == "r1" {
			w.home, name = w.machinesByID(e.ranks("r1", f)), f.String()
		}
	}
	return w, name
}

// requestRepeatedly requests a file from every gateway once per second, for duration d.
func (w *fetchScenario) requestRepeatedly(name string, d time.Duration) {
	for range d / time.Second {
		for _, gw := range w.gateways() {
			w.clients.running.Go(func() { w.clients.get(gw, target.MustParse(name), requestOptions{}) })
		}
		time.Sleep(time.Second)
	}
}

func (w *fetchScenario) splitRegions() {
	r1, r2 := append(w.nodes("r1"), w.gateways()[:2]...), append(w.nodes("r2"), w.gateways()[2])
	w.addCut(cut{from: r1, to: r2, both: true, kind: membertest.All})
}

// isolateGateway disconnects the first gateway from all nodes, but not from upstream.
func (w *fetchScenario) isolateGateway() {
	w.addCut(cut{from: w.gateways()[:1], to: w.nodes(""), both: true, kind: membertest.All})
}

// failWrites makes disk writes fail on the given number of top-ranked nodes.
func (w *fetchScenario) failWrites(nodes int) {
	for _, m := range w.home[:nodes] {
		m.disk.failWrites.Store(true)
	}
}

// hang makes the disks of the given number of top-ranked nodes hang.
func (w *fetchScenario) hang(nodes int) {
	for _, m := range w.home[:nodes] {
		m.disk.hang()
	}
}
