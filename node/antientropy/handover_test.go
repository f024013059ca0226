package antientropy_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/ring"
)

// Objects that have been unused for a long time are handed over too. The backlog is unknown until
// the node is Leaving and has run an anti-entropy round.
func TestDrainBacklogReachesZeroOnlyAfterHeirsHaveTheObjects(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a1", "a2", "a3")
		leaving := w.nodes["a1"]
		for i := range 100 {
			name := modName(i)
			leaving.put(name, "data")
			leaving.set(func() { leaving.used[name] = time.Now().Add(-100 * 24 * time.Hour) })
		}
		if _, _, known := leaving.Left(); known {
			t.Error("known before anything was compared")
		}
		w.run()
		time.Sleep(time.Minute)
		if _, _, known := leaving.Left(); known {
			t.Error("Left is known for a node that is not leaving")
		}
		w.set(func() { w.down["a2"], w.down["a3"] = true, true })
		w.place(map[string]ring.State{"a1": ring.Leaving})
		time.Sleep(5 * time.Second)
		if objects, bytes, known := leaving.Left(); !known || objects != 100 || bytes != 400 {
			t.Errorf("with all heirs down: %d objects, %d bytes, %v", objects, bytes, known)
		}
		w.set(func() { w.down["a2"], w.down["a3"] = false, false })
		time.Sleep(5 * time.Second)
		if objects, bytes, known := leaving.Left(); !known || objects != 0 || bytes != 0 {
			t.Errorf("%d objects, %d bytes, %v", objects, bytes, known)
		}
		for i := range 100 {
			if len(holders(w, modName(i))) < 2 {
				t.Errorf("%s is at %v", modName(i), holders(w, modName(i)))
			}
		}
	})
}

func TestHeirThatDeclinesObjectsBlocksADrainOnlyWhileReadOnly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a1", "a2")
		w.nodes["a1"].put(modName(1), "data")
		w.nodes["a2"].refuses = true
		w.set(func() { w.readOnly = map[string]bool{"a2": true} })
		w.place(map[string]ring.State{"a1": ring.Leaving})
		w.nodes["a2"].room = -1 // keeps the heir from pulling the object through its own anti-entropy
		w.run()
		time.Sleep(time.Minute)
		if objects, _, known := w.nodes["a1"].Left(); !known || objects != 1 {
			t.Errorf("read-only: %d objects, %v, want 1", objects, known)
		}
		w.set(func() { w.readOnly = nil })
		w.place(map[string]ring.State{"a1": ring.Leaving})
		time.Sleep(time.Minute)
		if objects, _, known := w.nodes["a1"].Left(); !known || objects != 0 {
			t.Errorf("declined: %d objects, %v, want 0", objects, known)
		}
	})
}

func TestUnownedObjectGetsTheOrphanEvictionClassOnlyAfterAnHeirHasIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a1", "a2", "a3")
		w.period = 30 * time.Minute
		n := w.add("a1")
		var unowned, owned string
		for i := 0; unowned == "" || owned == ""; i++ {
			if slices.Contains(replicasOf(t, w, modName(i)), "a1") {
				owned = modName(i)
			} else {
				unowned = modName(i)
			}
		}
		class := n.orphans.ClassOf(func(string) store.Class { return store.Private })
		n.put(owned, "data")
		n.put(unowned, "data")
		w.set(func() { w.down["a2"], w.down["a3"] = true, true })
		w.run()
		time.Sleep(25 * time.Hour)
		if class(unowned) != store.Private {
			t.Error("an orphan though no other node has it")
		}
		w.set(func() { w.down["a2"], w.down["a3"] = false, false })
		time.Sleep(3 * w.period) // two rounds, each up to 20% late: one announces the object, the next finds it on the heirs
		if class(unowned) != store.Orphaned || class(owned) != store.Private || class("nothing") != store.Private {
			t.Errorf("eviction class of the unowned object: %v, of the owned one: %v", class(unowned), class(owned))
		}
		if got := holders(w, unowned); !slices.Equal(got, []string{"a1", "a2", "a3"}) {
			t.Errorf("it is at %v", got)
		}
		w.place(map[string]ring.State{"a3": 0}) // with two nodes left, a1 owns every partition
		time.Sleep(10 * time.Minute)
		if class(unowned) != store.Private {
			t.Error("still an orphan")
		}
	})
}

func TestNodeThatRestartsAloneAnnouncesUnownedObjectsToEveryReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const objects = 30
		w := newCluster(t, "a1", "a2", "a3")
		w.place(map[string]ring.State{"a2": 0, "a3": 0})
		restarted := w.nodes["a1"]
		for i := range objects {
			restarted.put(modName(i), "data")
			w.nodes["a2"].put(modName(i), "data")
		}
		w.start(restarted)
		synctest.Wait()
		w.set(func() { w.down["a3"] = true })
		w.place(map[string]ring.State{"a2": ring.Active, "a3": ring.Active})
		time.Sleep(time.Minute)
		if p, _ := restarted.Progress(); !p.Unannounced {
			t.Error("nothing is unannounced, although a replica is down")
		}
		w.set(func() { w.down["a3"] = false })
		time.Sleep(2 * time.Minute)
		if p, _ := restarted.Progress(); p.Unannounced || len(w.nodes["a3"].names()) == 0 {
			t.Errorf("progress %+v; the replica has %q", p, w.nodes["a3"].names())
		}
	})
}
