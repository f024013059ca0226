package peer_test

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/ring"
)

// Client requests and prefetches arrive concurrently at all nodes of three regions.
func TestClusterFetchesEachObjectFromUpstreamOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, filesOf(t, 1, 300<<10))
		w.up.pause = 700 * time.Millisecond
		all := members(2, "a", "b", "c")
		view := ringtest.View(t, all...)
		for _, m := range all {
			w.start(m.ID, view, func(cfg *node.Config) { cfg.Readahead = true })
		}
		gateway := w.connect("a-gw", view)
		var callers sync.WaitGroup
		for _, m := range all {
			for name := range w.up.files {
				for range 4 {
					callers.Go(func() { w.checkFetch(gateway, m.ID, name) })
				}
				if tgt := target.MustParse(name); tgt.Kind.Immutable() {
					callers.Go(func() {
						obj, err := gateway.Get(t.Context(), m.ID, cacheapi.Request{Target: tgt, Purpose: purpose.Prefetch, Whole: true}, wire.Options{})
						if err != nil {
							t.Errorf("prefetching %s from %s: %v", name, m.ID, err)
							return
						}
						_ = obj.Body.Close()
					})
				}
			}
		}
		callers.Wait()
		for name := range w.up.files {
			if got := w.up.count(name); got != 1 {
				t.Errorf("%s: %d upstream requests, want 1", name, got)
			}
		}
		time.Sleep(10 * time.Second)
		for _, m := range all {
			for name := range w.up.files {
				_, err := w.nodes[m.ID].mem.Stat(name)
				if name == "example.com/m0/@v/list" {
					_, err = w.nodes[m.ID].mem.Document(name)
				}
				if err != nil {
					t.Errorf("%s: %v", m.ID, err)
				}
			}
		}
	})
}

// The home region's coordinator is killed at various points of a fill. Requests to other nodes
// still succeed, with at most one more upstream request.
func TestRequestsSurviveAHomeCoordinatorCrashDuringAFill(t *testing.T) {
	t.Parallel()
	const zip = "example.com/m0/@v/v1.0.0.zip"
	files := filesOf(t, 1, 300<<10)
	all := members(2, "a", "b", "c")
	view := ringtest.View(t, all...)
	partition := ring.OfTarget(target.MustParse(zip))
	home := view.Member(view.Next().Ranks(view.Next().Home(partition), partition)[0]).ID
	for kill := 300 * time.Millisecond; kill < 8*time.Second; kill += 1300 * time.Millisecond { // the fill takes about 7 s
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, files)
			w.up.pause = time.Second
			for _, m := range all {
				w.start(m.ID, view, nil)
			}
			gateway := w.connect("a-gw", view)
			var callers sync.WaitGroup
			for i, m := range all {
				if m.ID != home {
					callers.Go(func() {
						time.Sleep(time.Duration(i) * time.Second)
						w.checkFetch(gateway, m.ID, zip)
					})
				}
			}
			time.Sleep(kill)
			w.kill(home)
			callers.Wait()
			if got := w.up.count(zip); got > 2 {
				t.Errorf("killed after %v: %d upstream requests, want 2 at most", kill, got)
			}
		})
	}
}

// conflictingViews returns one view for each of two single-node regions. In each region's view, the
// other region is the home of every partition.
func conflictingViews(t *testing.T) map[string]*ring.View {
	t.Helper()
	views := map[string]*ring.View{}
	for _, region := range []string{"a", "b"} {
		spec := ring.DefaultSpec()
		spec.HomeWeights = map[string]int{region: 0}
		views[region] = ringtest.ViewOf(t, spec, members(1, "a", "b")...)
	}
	return views
}

// Both nodes are allowed to fetch from upstream, so an object can be fetched twice.
func TestNodesThatPickEachOtherAsCoordinatorDoNotDeadlock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, filesOf(t, 1, 300<<10))
		w.up.pause = 100 * time.Millisecond
		views := conflictingViews(t)
		for region, view := range views {
			w.start(region+"-1", view, nil)
		}
		start := time.Now()
		var callers sync.WaitGroup
		for region, view := range views {
			gateway := w.connect(region+"-gw", view)
			for name := range w.up.files {
				for range 3 {
					callers.Go(func() { w.checkFetch(gateway, region+"-1", name) })
				}
			}
		}
		callers.Wait()
		if d := time.Since(start); d > 5*time.Second {
			t.Errorf("took %v, want 2 s or so", d)
		}
		for name := range w.up.files {
			if got := w.up.count(name); got > 2 {
				t.Errorf("%s: %d upstream requests, want 2 at most", name, got)
			}
		}
	})
}

// A fill that waits for another node must not occupy a slot needed by the upstream fills that other
// nodes are waiting for.
func TestForwardedFillsDoNotStarveUpstreamFillsOfSlots(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, filesOf(t, 16, 70<<10))
		w.up.pause = 50 * time.Millisecond
		all := members(1, "a", "b", "c")
		view := ringtest.View(t, all...)
		for _, m := range all {
			w.start(m.ID, view, func(cfg *node.Config) { cfg.Fills = 2 })
		}
		gateway := w.connect("a-gw", view)
		start := time.Now()
		var callers sync.WaitGroup
		for _, m := range all {
			for i := range 16 {
				callers.Go(func() { w.checkFetch(gateway, m.ID, fmt.Sprintf("example.com/m%d/@v/v1.0.0.zip", i)) })
			}
		}
		callers.Wait()
		if d := time.Since(start); d > 28*time.Second {
			t.Errorf("took %v, which suggests that a fill timed out waiting for a slot", d)
		}
	})
}

// Each node has its own random view. All requests succeed, with at most as many upstream requests
// per object as there are nodes.
func TestRequestsSucceedWhenNodesHaveDifferentViews(t *testing.T) {
	t.Parallel()
	for seed := range uint64(2) {
		random := rand.New(rand.NewPCG(seed, 0))
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, filesOf(t, 1, 100<<10))
			w.up.pause = 100 * time.Millisecond
			all := members(2, "a", "b", "c")
			for i, m := range all {
				m.State = []ring.State{ring.Active, ring.Joining, ring.Leaving}[random.IntN(3)]
				seen := []ring.Member{m}
				for j, other := range all {
					if j != i && random.IntN(3) > 0 {
						other.State = []ring.State{ring.Active, ring.Joining, ring.Leaving}[random.IntN(3)]
						seen = append(seen, other)
					}
				}
				w.start(m.ID, ringtest.View(t, seen...), nil)
			}
			gateway := w.connect("a-gw", ringtest.View(t, all...))
			var callers sync.WaitGroup
			for _, m := range all {
				for _, name := range slices.Sorted(maps.Keys(w.up.files)) {
					pause := time.Duration(random.Int64N(int64(2 * time.Second)))
					callers.Go(func() {
						time.Sleep(pause)
						w.checkFetch(gateway, m.ID, name)
					})
				}
			}
			callers.Wait()
			for name := range w.up.files {
				if got := w.up.count(name); got > len(all) {
					t.Errorf("%s: %d upstream requests by %d nodes", name, got, len(all))
				}
			}
		})
	}
}

func TestCopyOnANonReplicaAvoidsAnUpstreamRequest(t *testing.T) {
	t.Parallel()
	const zip = "example.com/m0/@v/v1.0.0.zip"
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, filesOf(t, 1, 300<<10))
		all := members(5, "a")
		view := ringtest.View(t, all...)
		for _, m := range all {
			w.start(m.ID, view, nil)
		}
		ranks := view.Next().Ranks("a", ring.OfTarget(target.MustParse(zip)))
		storetest.Put(t, w.nodes[view.Member(ranks[4]).ID].mem, zip, string(w.up.files[zip]), "h1:x")
		for _, rank := range []int{1, 0} {
			id := view.Member(ranks[rank]).ID
			w.checkFetch(w.connect("a-gw", view), id, zip)
			if entry, err := w.nodes[id].mem.Stat(zip); err != nil || entry.H1 != "h1:x" {
				t.Errorf("%s has %+v, %v", id, entry, err)
			}
		}
		if got := w.up.count(zip); got != 0 {
			t.Errorf("%d upstream requests, want 0", got)
		}
	})
}

// An offline region fetches through an online one. When the online region is down, another node of
// the offline region can still serve the objects that were fetched earlier.
func TestOfflineRegionFetchesThroughAnOnlineRegion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, filesOf(t, 2, 100<<10))
		all := members(2, "a", "b")
		view := ringtest.View(t, all...)
		for _, m := range all {
			w.start(m.ID, view, func(cfg *node.Config) {
				if m.Region == "a" {
					cfg.Source = offline{w.up}
				}
			})
		}
		gateway := w.connect("a-gw", view)
		for name := range w.up.files {
			w.checkFetch(gateway, "a-1", name)
			if got := w.up.count(name); got != 1 {
				t.Errorf("%s: %d upstream requests, want 1", name, got)
			}
		}
		w.kill("b-1")
		w.kill("b-2")
		for name := range w.up.files {
			w.checkFetch(gateway, "a-2", name)
		}
		_, err := fetch(t.Context(), gateway, "a-1", target.MustParse("example.com/m9/@v/v1.0.0.mod"))
		if cacheapi.ReasonOf(err) != cacheapi.NotCached {
			t.Errorf("uncached object: %v, want NotCached", err)
		}
	})
}

// The home region's coordinator waits for a slow upstream. Callers must not treat that coordinator,
// or a node that forwards to it, as dead.
func TestSlowUpstreamDoesNotTriggerFailover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, filesOf(t, 1, 300<<10))
		w.up.pause = 15 * time.Second
		all := members(1, "a", "b", "c")
		view := ringtest.View(t, all...)
		for _, m := range all {
			w.start(m.ID, view, nil)
		}
		var callers sync.WaitGroup
		gateway := w.connect("a-gw", view)
		for _, m := range all {
			for name := range w.up.files {
				callers.Go(func() { w.checkFetch(gateway, m.ID, name) })
			}
		}
		callers.Wait()
		for name := range w.up.files {
			if got := w.up.count(name); got != 1 {
				t.Errorf("%s: %d upstream requests, want 1", name, got)
			}
		}
	})
}

func TestVersionListKeepsItsAgeAcrossNodes(t *testing.T) {
	t.Parallel()
	const list = "example.com/m0/@v/list"
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, filesOf(t, 1, 300<<10))
		all := members(1, "a", "b", "c")
		view := ringtest.View(t, all...)
		for _, m := range all {
			w.start(m.ID, view, nil)
		}
		partition := ring.OfTarget(target.MustParse(list))
		homes := view.Next().Homes(partition)
		ids := []string{homes[0] + "-1", homes[1] + "-1", homes[2] + "-1"}
		get := func(id string) (string, time.Duration, bool) {
			obj, err := w.nodes[id].Get(t.Context(), cacheapi.Request{Target: target.MustParse(list)})
			if err != nil {
				t.Fatal(err)
			}
			defer obj.Body.Close()
			var b bytes.Buffer
			_, _ = b.ReadFrom(obj.Body)
			return b.String(), obj.Age.Round(time.Second), obj.Stale
		}
		for _, step := range []struct {
			after time.Duration
			id    string
			age   time.Duration
			stale bool
			up    int
		}{
			{0, ids[1], 0, false, 1},                                     // fetched through the home region's node (the home node)
			{50 * time.Second, ids[2], 0, false, 2},                      // the home node first refetches the list, because its copy is about to expire
			{20 * time.Second, ids[2], 20 * time.Second, false, 2},       // local copy
			{2 * time.Second, ids[1], 22 * time.Second, false, 2},        // the local copy has expired, but the home node's has not
			{20 * time.Minute, ids[1], 0, false, 3},                      // both copies have expired
			{30 * time.Second, ids[0], 30 * time.Second, false, 3},       // the home node's own copy
			{30*time.Second + 500*time.Millisecond, ids[2], 0, false, 4}, // forwarded to the home node, which refetches the list
			{time.Second, ids[1], time.Second, false, 4},                 // the home node has just refetched the list
			{49 * time.Second, ids[0], 50 * time.Second, false, 5},       // the home node serves its copy and refetches the list in the background
			{time.Second, ids[0], time.Second, false, 5},                 // the background fetch has finished
		} {
			time.Sleep(step.after)
			body, age, stale := get(step.id)
			if body != "v1.0.0\n" || age != step.age || stale != step.stale {
				t.Errorf("%+v: %q, age %v, stale %v", step, body, age, stale)
			}
			synctest.Wait()
			if got := w.up.count(list); step.up != got && !step.stale {
				t.Errorf("%+v: %d upstream requests", step, got)
			}
		}
		for _, id := range slices.Backward(ids) {
			w.kill(id)
		}
	})
}
