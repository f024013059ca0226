package purge_test

import (
	"fmt"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/purge"
)

const day = 24 * time.Hour

// unmarked returns a purge of the file bad, as a release up to 0.9.0 has it.
func unmarked(age time.Duration) purge.Tombstone {
	return purge.Tombstone{Name: purge.Name{Name: bad}, Epoch: 1, Made: time.Now().Add(-age)}
}

// saveUnmarked replaces the file of a stopped node.
func (w *cluster) saveUnmarked(id string, age time.Duration) {
	w.t.Helper()
	if err := purge.File(filepath.Join(w.dir, id)).Save(purge.State{Tombstones: []purge.Tombstone{unmarked(age)}}); err != nil {
		w.t.Fatal(err)
	}
}

func TestPurgeLastsUntilItIsLifted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a", "b")
		a := w.start("a", newDisk(t, bad))
		purgeVersion(t, a, false)
		a.stop()
		time.Sleep(400 * day)
		a, b := w.start("a", a.disk), w.start("b", newDisk(t, bad))
		time.Sleep(time.Minute)
		wantStored(t, b)
		if !a.set.Purged(bad) || !b.set.Purged(bad) {
			t.Fatalf("after a year, purged on a: %t, on b: %t", a.set.Purged(bad), b.set.Purged(bad))
		}

		b.stop() // it misses the lift, and returns after that has expired
		purgeVersion(t, a, true)
		a.stop()
		time.Sleep(400 * day)
		a, b = w.start("a", a.disk), w.start("b", b.disk)
		time.Sleep(2 * time.Minute)
		if a.set.Purged(bad) || b.set.Purged(bad) {
			t.Errorf("a year after the lift, purged on a: %t, on b: %t", a.set.Purged(bad), b.set.Purged(bad))
		}
	})
}

func TestUpgradeMakesOnlyThePurgesInForcePermanent(t *testing.T) {
	t.Parallel()
	for age, want := range map[time.Duration]bool{29 * day: true, 31 * day: false} {
		synctest.Test(t, func(t *testing.T) {
			w := newCluster(t, "a")
			w.saveUnmarked("a", age)
			a := w.start("a", newDisk(t))
			time.Sleep(time.Second)
			a.stop()
			time.Sleep(400 * day)
			if got := w.start("a", a.disk).set.Purged(bad); got != want {
				t.Errorf("upgraded after %v: purged = %t, want %t", age, got, want)
			}
		})
	}
}

func TestNodeThatIsUpgradedAfterTheExpiryLearnsThatAPurgeIsPermanent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a", "b")
		w.saveUnmarked("a", 30*day-time.Minute)
		w.saveUnmarked("b", 30*day-time.Minute)
		a := w.start("a", newDisk(t))
		time.Sleep(2 * time.Minute)
		b := w.start("b", newDisk(t, bad))
		time.Sleep(2 * time.Minute)
		wantStored(t, b)
		if !a.set.Purged(bad) || !b.set.Purged(bad) {
			t.Errorf("purged on a: %t, on b: %t", a.set.Purged(bad), b.set.Purged(bad))
		}
	})
}

func TestSetMatchesThatOfAnOlderReleaseWithoutTheMarks(t *testing.T) {
	t.Parallel()
	old, upgraded := purge.NewSet(), purge.NewSet()
	merge(t, old, unmarked(31*day))
	merge(t, upgraded, unmarked(29*day))
	if !upgraded.Matches(old.Digest(), nil) {
		t.Error("the sets differ, so the members would exchange them forever")
	}
	if added := merge(t, upgraded, unmarked(31*day)); len(added) > 0 || !upgraded.Purged(bad) {
		t.Errorf("the unmarked copy has replaced the permanent one: %v", added)
	}
}

func TestExpiredLiftEndsAPurgeInASetThatHasEvictedLaterTombstones(t *testing.T) {
	t.Parallel()
	s, longAgo := purge.NewSet(), time.Now().Add(-60*day)
	all := []purge.Tombstone{unmarked(0)}
	for i := range purge.MaxTombstones {
		all = append(all, purge.Tombstone{Name: purge.Name{Name: fmt.Sprintf("a.b/m%d/@latest", i)}, Epoch: 9, Lifted: true, Made: longAgo})
	}
	merge(t, s, all...)
	merge(t, s, purge.Tombstone{Name: purge.Name{Name: bad}, Epoch: 2, Lifted: true, Made: longAgo})
	if s.Purged(bad) {
		t.Error("the lift was ignored")
	}
}
