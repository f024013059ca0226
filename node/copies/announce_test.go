package copies_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/node/copies"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	held     = ringmodv1.Outcome_OUTCOME_HELD
	wanted   = ringmodv1.Outcome_OUTCOME_WANTED
	declined = ringmodv1.Outcome_OUTCOME_DECLINED
	conflict = ringmodv1.Outcome_OUTCOME_CONFLICT
)

func TestAnnouncementsAreSentInBatchesThatFitTheMessageLimits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, viewOf(t, "a1", "a2", "b1"), copies.Config{})
		for i := range 3 {
			r.put(modName(i))
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(time.Second)
		if got := r.peers.calls(); got != 1 {
			t.Errorf("%d calls, want 1", got)
		}
		long := strings.Repeat("x", 1500)
		for i := range 3000 {
			name := modName(100 + i)
			if i%2 == 0 {
				name = fmt.Sprintf("example.com/%s/%s/@v/v1.0.%d.mod", long[:120], strings.Repeat("y/", 300)+"z", i)
			}
			r.put(name)
		}
		time.Sleep(time.Hour)
		if got := len(r.peers.names()); got != 3003 {
			t.Errorf("announced %d objects, want 3003", got)
		}
		if r.Lag() != 0 || r.Hints() != 0 {
			t.Errorf("lag of %v, %d hints", r.Lag(), r.Hints())
		}
	})
}

func TestAnnouncementsSkipOtherRegionsAndMutableSumdbFiles(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, viewOf(t, "a1", "b1", "b2"), copies.Config{}) // alone in its region
		r.put(modName(1))
		two := newRig(t, viewOf(t, "a1", "a2"), copies.Config{})
		two.put("sumdb/sum.example.com/supported")
		if err := two.Documents().PutDocument("sumdb/sum.example.com/latest", store.Document{}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if got := append(r.peers.names(), two.peers.names()...); len(got) > 0 {
			t.Errorf("announced %v", got)
		}
	})
}

func TestObjectIsAnnouncedOncePerOtherReplicaInTheRegion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		view := viewOf(t, "a1", "a2", "a3", "a4", "b1")
		r := newRig(t, view, copies.Config{})
		want := 0
		for i := range 40 {
			r.put(modName(i))
			for _, id := range replicas(t, view, modName(i)) {
				if id != "a1" {
					want++
				}
			}
		}
		time.Sleep(time.Second)
		if got := len(r.peers.names()); got != want {
			t.Errorf("got %d announcements, want %d", got, want)
		}
	})
}

func TestAnnouncementIsRetriedOnlyIfThePeerWantsTheObjectOrHasADifferentView(t *testing.T) {
	t.Parallel()
	name := modName(1)
	for _, test := range []struct {
		outcome       ringmodv1.Outcome
		view          uint64
		announcements int
		lag           bool
	}{
		{held, 0, 1, false},
		{declined, 0, 1, false},
		{declined, 12345, 16, true}, // the peer's view differs, so it may yet become a replica
		{conflict, 0, 1, false},
		{wanted, 0, 16, true}, // announced every second at first, then at intervals of up to 2, 4, 8 and 16 s
		{99, 0, 1, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var seen atomic.Uint64
			r := newRig(t, viewOf(t, "a1", "a2"), copies.Config{OnView: func(_ string, digest, _ uint64) { seen.Store(digest) }})
			r.peers.set(func() {
				r.peers.view, r.peers.outcome = test.view, func(string) ringmodv1.Outcome { return test.outcome }
			})
			r.put(name)
			time.Sleep(time.Minute)
			if got := r.peers.names(); len(got) != test.announcements && (!test.lag || len(got) != test.announcements+1) { // jitter can add one retry
				t.Errorf("%v: announced %d times, want %d", test.outcome, len(got), test.announcements)
			}
			if got := r.Lag(); got > 0 != test.lag {
				t.Errorf("%v: lag of %v", test.outcome, got)
			}
			if got := seen.Load(); got != test.view {
				t.Errorf("OnView got digest %d, want %d", got, test.view)
			}
			time.Sleep(time.Hour)
			if got := r.peers.names(); r.Lag() != 0 || len(got) > 29 {
				t.Errorf("%v: announced %d times in an hour, lag of %v", test.outcome, len(got), r.Lag())
			}
		})
	}
}

func TestAnnouncementsFromOneBatchAreRetriedTogether(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, viewOf(t, "a1", "a2"), copies.Config{})
		r.peers.set(func() { r.peers.outcome = func(string) ringmodv1.Outcome { return wanted } })
		for i := range 50 {
			r.put(modName(i))
		}
		time.Sleep(time.Minute)
		r.peers.set(func() {
			if calls := len(r.peers.requests); calls < 16 || calls > 17 {
				t.Errorf("got %d calls in a minute, want 16 or 17", calls)
			}
		})
	})
}

func TestRemovedObjectIsNotAnnouncedAndListIsAnnouncedAtMostOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const list = "example.com/m/@v/list"
		r := newRig(t, viewOf(t, "a1", "a2"), copies.Config{})
		r.peers.set(func() { r.peers.outcome = func(string) ringmodv1.Outcome { return wanted } })
		r.put(modName(1))
		if err := r.node.mem.Remove(modName(1)); err != nil {
			t.Fatal(err)
		}
		if err := r.Documents().PutDocument(list, store.Document{Fetched: time.Now()}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if got := r.peers.names(); !slices.Equal(got, []string{list}) {
			t.Errorf("announced %v", got)
		}
		r.peers.set(func() { r.peers.down = true })
		if err := r.Documents().PutDocument(list, store.Document{Fetched: time.Now()}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if r.Hints() != 0 || r.Lag() != 0 {
			t.Errorf("a list stayed in the backlog: %d hints, lag of %v", r.Hints(), r.Lag())
		}
	})
}

func TestHintsAreDeliveredWhenTheMemberRecovers(t *testing.T) {
	t.Parallel()
	for _, down := range []bool{true, false} {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			reg := prometheus.NewRegistry()
			r := newRig(t, viewOf(t, "a1", "a2"), copies.Config{Dir: dir, Metrics: reg})
			r.peers.set(func() { r.peers.down, r.peers.callErr = down, errDown })
			for i := range 10 {
				r.put(modName(i))
				time.Sleep(10 * time.Second)
			}
			time.Sleep(6 * time.Second) // the last object may arrive during a 15 s backoff
			if r.Hints() != 10 || r.Lag() < 99*time.Second {
				t.Errorf("%d hints, want 10, lag of %v", r.Hints(), r.Lag())
			}
			if got := gauge(t, reg, "ringmod_replication_hints"); got != 10 {
				t.Errorf("the metric reports %v hints, want 10", got)
			}
			r.peers.set(func() { r.peers.down, r.peers.callErr = false, nil })
			time.Sleep(16 * time.Second)
			if got := r.peers.names(); len(got) != 10 || r.Hints() != 0 || r.Lag() != 0 {
				t.Errorf("announced %v, %d hints, lag of %v", got, r.Hints(), r.Lag())
			}
			if files, _ := os.ReadDir(dir); len(files) != 0 {
				t.Errorf("hint files remain: %v", files)
			}
		})
	}
}

func gauge(t *testing.T, reg *prometheus.Registry, name string) float64 {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == name {
			return f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	return 0
}

// Announcements that are unconfirmed at shutdown are saved as hints too.
func TestHintsSurviveRestartsAndMalformedLines(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		view := viewOf(t, "a1", "a2")
		r := newRig(t, view, copies.Config{Dir: dir})
		r.peers.set(func() { r.peers.outcome = func(string) ringmodv1.Outcome { return wanted } })
		r.put(modName(1))
		time.Sleep(500 * time.Millisecond)
		r.put(modName(2)) // not yet announced
		r.stop()
		path := filepath.Join(dir, "a2.hints")
		data, err := os.ReadFile(path)
		if err != nil || strings.Count(string(data), "\n") != 2 {
			t.Fatalf("%q, %v, want two lines", data, err)
		}
		garbage := "\n \nx example.com/a/@v/v1.0.0.mod\n1 ../../x\n99999999999 " + modName(3) + "\n1 example.com/other/@v/v1.0.0.mod\n7 example.com/m"
		if err := os.WriteFile(path, append(data, garbage...), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"..hints", "x/y", "a b.hints", "a3.hints.new"} {
			_ = os.WriteFile(filepath.Join(dir, name), []byte("1 "+modName(1)), 0o600)
		}
		if err := put(r.node.mem, modName(3), "3"); err != nil {
			t.Fatal(err)
		}

		o := r.peers
		before := len(o.names())
		o.set(func() { o.down, o.outcome = true, func(string) ringmodv1.Outcome { return held } })
		r = newRigOn(t, view, copies.Config{Dir: dir}, o, r.node.mem)
		time.Sleep(time.Second)
		r.put(modName(4))
		time.Sleep(3 * time.Second)
		r.stop()
		o.set(func() { o.down = false })
		r = newRigOn(t, view, copies.Config{Dir: dir}, o, r.node.mem)
		time.Sleep(5 * time.Second)
		want := []string{modName(1), modName(2), modName(3), modName(4)}
		if got := slices.Compact(o.names()); len(o.names())-before != 4 || !slices.Equal(got, want) {
			t.Errorf("announced %v, want %v", o.names(), want)
		}
		if _, err := os.Stat(path); err == nil || r.Hints() != 0 {
			t.Errorf("%d hints are left", r.Hints())
		}
	})
}

func TestHintOverflowDropsTheHintsAndMarksThePeerUnsynced(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	const limit = 100_000
	var lines strings.Builder
	for i := range limit - 1 {
		fmt.Fprintf(&lines, "1 %s\n", modName(i))
	}
	path := filepath.Join(dir, "a2.hints")
	if err := os.WriteFile(path, []byte(lines.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		view := viewOf(t, "a1", "a2")
		o := &fakePeers{t: t, down: true, outcome: func(string) ringmodv1.Outcome { return held }}
		r := newRigOn(t, view, copies.Config{Dir: dir}, o, storetest.NewDisk(t))
		time.Sleep(time.Second)
		if got := r.Hints(); got != limit-1 {
			t.Errorf("%d hints, want %d", got, limit-1)
		}
		for i := range 3 {
			r.put(modName(limit + i))
		}
		time.Sleep(2 * time.Second)
		if got := r.Hints(); got > 3 {
			t.Errorf("%d hints, want 3 at most", got)
		}
		o.set(func() { o.down = false })
		time.Sleep(10 * time.Second)
		if got, err := os.ReadFile(path); string(got) != "unsynced\n" {
			t.Errorf("the file contains %.100q, %v", got, err)
		}
		r.stop()
		r = newRigOn(t, view, copies.Config{Dir: dir}, o, r.node.mem)
		o.set(func() { o.down = true })
		r.put(modName(1))
		time.Sleep(2 * time.Second)
		if got, err := os.ReadFile(path); !strings.HasPrefix(string(got), "unsynced\n") || r.Hints() != 1 {
			t.Errorf("the file contains %.100q, %v, and there are %d hints", got, err, r.Hints())
		}
		if !r.Unsynced("a2") || r.Unsynced("a3") {
			t.Errorf("unsynced: %v and %v, want a2 alone", r.Unsynced("a2"), r.Unsynced("a3"))
		}
		r.Synced("a2")
		r.Synced("a3")
		o.set(func() { o.down = false })
		time.Sleep(10 * time.Second)
		if _, err := os.Stat(path); err == nil || r.Unsynced("a2") {
			t.Error("the unsynced mark remains after Synced")
		}
	})
}

func TestHintFileOfAMemberThatIsNotInTheViewIsDeletedAfterStartup(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		members []string
		kept    bool // the hint file still exists after 5 s
	}{
		{[]string{"a1", "a2"}, false},
		{[]string{"a1"}, true}, // the node may not have discovered the others yet
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, "a9.hints")
		synctest.Test(t, func(t *testing.T) {
			line := fmt.Sprintf("unsynced\n%d %s\n", time.Now().Unix(), modName(1))
			if err := os.WriteFile(path, []byte(line), 0o600); err != nil {
				t.Fatal(err)
			}
			r := newRig(t, viewOf(t, test.members...), copies.Config{Dir: dir})
			time.Sleep(5 * time.Second)
			if _, err := os.Stat(path); (err == nil) != test.kept || r.Hints() != 0 || r.Lag() != 0 {
				t.Errorf("%v: file: %v, %d hints, lag of %v", test.members, err, r.Hints(), r.Lag())
			}
			time.Sleep(2 * time.Minute)
			if _, err := os.Stat(path); err == nil || r.Unsynced("a9") || len(r.peers.names()) != 0 {
				t.Errorf("%v: file: %v, announced %v", test.members, err, r.peers.names())
			}
		})
	}
}

func TestHintsAreDroppedWhenTheirMemberIsRemoved(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		var view atomic.Pointer[ring.View]
		view.Store(viewOf(t, "a1", "a2"))
		r := newRig(t, view.Load(), copies.Config{Dir: dir, View: view.Load})
		r.peers.set(func() { r.peers.down = true })
		r.put(modName(1))
		time.Sleep(5 * time.Second)
		if r.Hints() != 1 {
			t.Fatalf("%d hints for a member that is down, want 1", r.Hints())
		}
		view.Store(viewOf(t, "a1"))
		time.Sleep(5 * time.Second)
		if files, _ := os.ReadDir(dir); len(files) != 0 || r.Hints() != 0 {
			t.Errorf("files %v and %d hints remain", files, r.Hints())
		}
	})
}

// The replication lag must reflect how long the pull takes, not the delay until the next
// announcement.
func TestLagDropsToZeroSoonAfterThePullEnds(t *testing.T) {
	t.Parallel()
	for _, pullTime := range []time.Duration{time.Second, 2500 * time.Millisecond, 3500 * time.Millisecond, 4700 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, viewOf(t, "a1", "a2", "b1"), copies.Config{})
			pulled := time.Now().Add(pullTime)
			r.peers.set(func() {
				r.peers.outcome = func(string) ringmodv1.Outcome {
					if time.Now().Before(pulled) {
						return wanted
					}
					return held
				}
			})
			r.put(modName(0))
			time.Sleep(pullTime)
			if got := r.Lag(); got != pullTime {
				t.Errorf("a lag of %v while the pull of %v runs", got, pullTime)
			}
			time.Sleep(1200 * time.Millisecond)
			if got := r.Lag(); got != 0 {
				t.Errorf("a lag of %v, %v after the end of a pull of %v", got, 1200*time.Millisecond, pullTime)
			}
		})
	}
}
