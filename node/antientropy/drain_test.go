package antientropy_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/ring"
)

// putCold stores an object that has been unused for so long that anti-entropy does not pull it.
func (n *node) putCold(name string) {
	n.put(name, "data")
	n.set(func() { n.used[name] = time.Now().Add(-100 * 24 * time.Hour) })
}

func (n *node) drained() bool {
	objects, _, known := n.Left()
	return known && objects == 0
}

// drainsWithin polls the node and reports whether its handover completes within limit.
func (n *node) drainsWithin(limit time.Duration) bool {
	for deadline := time.Now().Add(limit); !n.drained(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

// nextReplicas returns the replicas that a target has in a region once all leaving nodes have left.
func (w *cluster) nextReplicas(region, name string) (replicas []*node) {
	view := w.currentView()
	for _, i := range view.Next().Replicas(region, partition(w.t, name)) {
		replicas = append(replicas, w.nodes[view.Member(i).ID])
	}
	return replicas
}

func TestDrainEndsOnlyWhenEveryNewReplicaHasEachObject(t *testing.T) {
	t.Parallel()
	for _, leaving := range [][]string{{"a1"}, {"a1", "a2"}} {
		synctest.Test(t, func(t *testing.T) {
			w := newCluster(t, "a1", "a2", "a3", "a4")
			for i := range 100 {
				for _, n := range w.nextReplicas("a", modName(i)) {
					n.putCold(modName(i))
				}
			}
			w.run()
			for _, id := range leaving {
				w.place(map[string]ring.State{id: ring.Leaving})
			}
			for _, id := range leaving {
				if !w.nodes[id].drainsWithin(10 * time.Second) {
					t.Fatalf("%s did not drain", id)
				}
			}
			for i := range 100 {
				for _, n := range w.nextReplicas("a", modName(i)) {
					if !n.holds(modName(i)) {
						t.Errorf("draining %v: %s lacks %s", leaving, n.id, modName(i))
					}
				}
			}
		})
	}
}

func TestDrainWaitsForAnHeirThatCannotStoreObjects(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(w *cluster, n *node, on bool){
		"down":  func(w *cluster, n *node, on bool) { w.set(func() { w.down[n.id] = on }) },
		"stuck": func(_ *cluster, n *node, on bool) { n.set(func() { n.stuck = on }) },
		"read-only": func(w *cluster, n *node, on bool) {
			n.set(func() { n.refuses = on })
			w.set(func() { w.readOnly = map[string]bool{n.id: on} })
			w.place(nil)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newCluster(t, "a1", "b1", "b2")
			leaving, heir := w.nodes["a1"], w.nodes["b2"]
			leaving.putCold(modName(1))
			w.nodes["b1"].putCold(modName(1))
			fault(w, heir, true)
			w.place(map[string]ring.State{"a1": ring.Leaving})
			w.run()
			if leaving.drainsWithin(2 * time.Minute) {
				t.Errorf("%s: drained without b2", name)
			}
			if waiting, _ := leaving.Obstacles(); !strings.Contains(waiting, "b2") || strings.Contains(waiting, "b1") {
				t.Errorf("%s: waiting for %q, want only b2", name, waiting)
			}
			fault(w, heir, false)
			if !leaving.drainsWithin(10*time.Second) || !heir.holds(modName(1)) {
				t.Errorf("%s: the drain did not complete after b2 recovered", name)
			}
			if waiting, declined := leaving.Obstacles(); waiting != "" || declined != 0 {
				t.Errorf("%s: waiting for %q with %d declined after the drain", name, waiting, declined)
			}
		})
	}
}

func TestDrainCountsObjectsThatAnHeirDeclines(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a1", "a2", "a3")
		w.nodes["a1"].putCold(modName(1))
		w.nodes["a2"].putCold(modName(1))
		w.nodes["a3"].refuses = true
		w.place(map[string]ring.State{"a1": ring.Leaving})
		w.run()
		done := w.nodes["a1"].drainsWithin(time.Minute)
		if _, declined := w.nodes["a1"].Obstacles(); !done || declined != 1 {
			t.Errorf("drained: %v with %d declined, want true and 1", done, declined)
		}
	})
}

func TestDrainWaitsForAnIncomingObjectAndHandsItOver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a1", "a2")
		leaving := w.nodes["a1"]
		leaving.receiving = true
		w.place(map[string]ring.State{"a1": ring.Leaving})
		w.run()
		if leaving.drainsWithin(10 * time.Second) {
			t.Error("drained during a fill")
		}
		leaving.putCold(modName(1))
		leaving.set(func() { leaving.receiving = false })
		if !leaving.drainsWithin(5*time.Second) || !w.nodes["a2"].holds(modName(1)) {
			t.Error("the object that arrived last was not handed over")
		}
	})
}

func TestDrainWaitsUntilFetchedObjectsAreWrittenToDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a1", "a2")
		leaving := w.nodes["a1"]
		leaving.unflushed.Store(true)
		w.place(map[string]ring.State{"a1": ring.Leaving})
		w.run()
		if leaving.drainsWithin(10 * time.Second) {
			t.Error("drained before the write")
		}
		leaving.unflushed.Store(false)
		if !leaving.drainsWithin(5 * time.Second) {
			t.Error("not drained after the write")
		}
	})
}

func TestDrainCompletesWhileNewObjectsKeepArriving(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a1", "b1")
		leaving := w.nodes["a1"]
		w.place(map[string]ring.State{"a1": ring.Leaving})
		w.run()
		for i := range 120 {
			if leaving.putCold(modName(i)); leaving.drained() {
				return
			}
			time.Sleep(500 * time.Millisecond)
		}
		t.Error("not drained after a minute")
	})
}

func TestDrainedRegionHandsObjectsAndListsToTheirNewHomeRegion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a1", "a2", "b1", "b2", "b3", "c1")
		var names []string
		for i := range 40 {
			n, list := w.nodes[[]string{"a1", "a2"}[i%2]], fmt.Sprintf("example.com/m%d/@v/list", i)
			n.putCold(modName(i))
			if err := n.PutDocument(list, store.Document{Body: []byte("v1.0.0\n")}); err != nil {
				t.Fatal(err)
			}
			names = append(names, modName(i), list)
		}
		w.place(map[string]ring.State{"a1": ring.Leaving, "a2": ring.Leaving})
		w.run()
		if !w.nodes["a1"].drainsWithin(10*time.Second) || !w.nodes["a2"].drainsWithin(10*time.Second) {
			t.Fatal("the region did not drain")
		}
		for _, name := range names {
			heirs := w.nextReplicas(w.currentView().Next().Home(partition(t, name)), name)
			for _, id := range []string{"b1", "b2", "b3", "c1"} {
				n := w.nodes[id]
				doc, _ := n.Document(name)
				if has := n.holds(name) || string(doc.Body) == "v1.0.0\n"; has != slices.Contains(heirs, n) {
					t.Errorf("%s has %s: %v, want %v", id, name, has, !has)
				}
			}
		}
	})
}

func TestDrainedRegionHandsNoObjectsToARegionWhoseFetchModeIsRemote(t *testing.T) {
	t.Parallel()
	for _, mode := range []ring.FetchMode{ring.FetchShared, ring.FetchLocal} {
		synctest.Test(t, func(t *testing.T) {
			w := newCluster(t, "a1", "b1", "c1")
			for i := range 20 {
				w.nodes["a1"].putCold(modName(i))
			}
			w.fetch = map[string]ring.FetchMode{"b1": ring.FetchRemote, "c1": mode}
			w.place(map[string]ring.State{"a1": ring.Leaving})
			w.run()
			done := w.nodes["a1"].drainsWithin(10 * time.Second)
			if office, other := len(w.nodes["b1"].names()), len(w.nodes["c1"].names()); !done || office != 0 || other != 20 {
				t.Errorf("drained: %v; the remote region has %d objects and the %v one %d, want 0 and 20", done, office, mode, other)
			}
		})
	}
}

func TestDrainReplacesADamagedFileOnAnHeir(t *testing.T) {
	t.Parallel()
	for _, whileBlocked := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newCluster(t, "a1", "a2", "a3")
			for _, n := range w.nodes {
				n.putCold(modName(1))
			}
			w.down["a3"] = whileBlocked
			w.place(map[string]ring.State{"a1": ring.Leaving})
			heir := w.nodes["a2"]
			damage := func() { heir.damaged = map[string]bool{modName(1): true} }
			if !whileBlocked {
				damage()
			}
			w.run()
			if whileBlocked {
				time.Sleep(time.Minute)
				heir.set(damage)
				w.set(func() { w.down["a3"] = false })
			}
			done := w.nodes["a1"].drainsWithin(10 * time.Second)
			if pulled := heir.takePulled(); !done || !slices.Equal(pulled, []string{modName(1)}) {
				t.Errorf("damaged while blocked: %v; drained: %v, and the heir pulled %v", whileBlocked, done, pulled)
			}
		})
	}
}

func TestDrainWaitsBrieflyForRepairsAndCountsLostObjects(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a1", "a2")
		leaving := w.nodes["a1"]
		leaving.losses = []store.Loss{{Entry: store.Entry{Name: modName(1)}}}
		w.place(map[string]ring.State{"a1": ring.Leaving})
		w.run()
		if leaving.drainsWithin(10 * time.Second) {
			t.Error("drained without waiting for the repair")
		}
		if done := leaving.drainsWithin(time.Minute); !done || leaving.Comparer.Lost() != 1 {
			t.Errorf("drained: %v with %d lost, want true and 1", done, leaving.Comparer.Lost())
		}
	})
}

func TestLargeDrainShowsProgressDuringItsFirstRound(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a1", "a2")
		before := int64(ring.Partitions + 500)
		for i := range int(before) {
			w.nodes["a1"].putCold(modName(i))
		}
		w.nodes["a2"].delay = time.Second
		w.place(map[string]ring.State{"a1": ring.Leaving})
		w.start(w.nodes["a1"])
		for range 3 {
			time.Sleep(3 * time.Second)
			objects, _, known := w.nodes["a1"].Left()
			if !known || objects == 0 || objects >= before {
				t.Fatalf("%d objects are left after %d; known: %t", objects, before, known)
			}
			before = objects
		}
	})
}
