package peersync_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

// fakeCluster has the node "self" in region eu, and the peers a in us and b in eu.
type fakeCluster struct {
	peersync.Nodes

	t       *testing.T
	changed work.Broadcast

	mu    sync.Mutex
	view  *ring.View
	down  string
	errs  map[string]error
	delay time.Duration
	calls map[string]int
}

func newCluster(t *testing.T) *fakeCluster {
	t.Helper()
	f := &fakeCluster{t: t, calls: map[string]int{}}
	f.setBootOfA("1")
	return f
}

func (f *fakeCluster) setBootOfA(boot string) {
	a := ringtest.Node("a", "us")
	a.Boot = boot
	f.view = ringtest.View(f.t, a, ringtest.Node("b", "eu"), ringtest.Node("self", "eu"))
}

func (f *fakeCluster) Usable(id string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return id != f.down
}

func (f *fakeCluster) cluster() peersync.Cluster {
	return peersync.Cluster{Self: "self", Region: "eu", Changed: f.changed.Wait, Nodes: f, Seeded: true, View: func() *ring.View {
		f.mu.Lock()
		defer f.mu.Unlock()
		return f.view
	}}
}

func (f *fakeCluster) run(l peersync.Loop) {
	l.Retry = 5 * time.Second
	l.Exchange = func(ctx context.Context, peer ring.Member) error {
		f.mu.Lock()
		f.calls[peer.ID]++
		err, delay := f.errs[peer.ID], f.delay
		f.mu.Unlock()
		_ = work.Sleep(ctx, delay)
		return err
	}
	go f.cluster().Run(f.t.Context(), l)
}

func (f *fakeCluster) change(do func()) {
	f.mu.Lock()
	do()
	f.mu.Unlock()
	f.changed.Notify()
	synctest.Wait()
}

// callsAfter lets d pass, and returns the number of exchanges with each peer since its last call.
func (f *fakeCluster) callsAfter(d time.Duration) map[string]int {
	time.Sleep(d)
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	defer clear(f.calls)
	return maps.Clone(f.calls)
}

func (f *fakeCluster) want(when string, d time.Duration, a, b int) {
	f.t.Helper()
	if got := f.callsAfter(d); got["a"] != a || got["b"] != b || got["self"] != 0 {
		f.t.Errorf("%s: got exchanges %v, want a:%d b:%d", when, got, a, b)
	}
}

func TestPeersAreListedNearestFirst(t *testing.T) {
	t.Parallel()
	f := newCluster(t)
	f.down = "b"
	if got := peersync.IDs(f.cluster().Others()); !slices.Equal(got, []string{"b", "a"}) {
		t.Errorf("got others %v, want b, a", got)
	}
	if got := f.cluster().UsableIDs(); !slices.Equal(got, []string{"a"}) {
		t.Errorf("got usable nodes %v, want a", got)
	}
}

func TestLoopExchangesOnlyWithNewRestartedAndReturningPeers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newCluster(t)
		f.run(peersync.Loop{})
		f.want("at the start", 0, 1, 1)
		f.want("while idle", time.Hour, 0, 0)
		f.change(func() { f.setBootOfA("2") })
		f.want("after a restart", 0, 1, 0)
		f.change(func() { f.down = "b" })
		f.change(func() { f.down = "" })
		f.want("after an outage", 0, 0, 1)
	})
}

func TestLoopRetriesFailuresButNotOlderReleases(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, resync := newCluster(t), work.NewSignal()
		f.errs = map[string]error{"a": errors.New("refused"), "b": status.Error(codes.Unimplemented, "")}
		f.run(peersync.Loop{Resync: resync})
		f.want("in the first 11 s", 11*time.Second, 3, 1)
		resync.Notify()
		f.want("after a resync during the retry delay", 0, 0, 1)
		f.change(func() { f.errs = nil })
		f.want("after the recovery", time.Hour, 1, 0)
	})
}

func TestResyncDuringAnExchangeStartsAnotherAfterIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, resync := newCluster(t), work.NewSignal()
		f.delay = time.Second
		f.run(peersync.Loop{Resync: resync})
		f.want("at the start", 0, 1, 1)
		resync.Notify()
		f.change(func() { f.down = "b" })
		f.change(func() { f.down = "" })
		f.want("during the exchange", time.Second/2, 0, 0)
		f.want("when it has ended", time.Second/2, 1, 1)
		f.want("later", time.Hour, 0, 0)
	})
}

func TestLoopRepeatsExchangesAtItsIntervals(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newCluster(t)
		f.run(peersync.Loop{Interval: time.Minute})
		if got := f.callsAfter(time.Hour); min(got["a"], got["b"]) < 45 || max(got["a"], got["b"]) > 81 {
			t.Errorf("Interval: got %v in an hour, want about 60 each", got)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		f := newCluster(t)
		f.run(peersync.Loop{Sample: time.Minute})
		if got := f.callsAfter(time.Hour); got["a"]+got["b"] != 2+60 || min(got["a"], got["b"]) < 2 {
			t.Errorf("Sample: got %v in an hour, want 62, divided between the peers", got)
		}
	})
}

func TestParallelLimitsConcurrentExchanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newCluster(t)
		f.delay = time.Second
		f.run(peersync.Loop{Parallel: 1})
		for _, d := range []time.Duration{0, time.Second} {
			if got := f.callsAfter(d); len(got) != 1 {
				t.Errorf("after %v: got %v, want one exchange", d, got)
			}
		}
	})
}

func TestReadyOpensAfterAnExchangeOrTheTimeout(t *testing.T) {
	t.Parallel()
	for err, want := range map[error]time.Duration{nil: time.Second, errors.New("refused"): peersync.StartupTimeout} {
		synctest.Test(t, func(t *testing.T) {
			f, ready, timedOut, start := newCluster(t), work.NewLatch(), work.NewLatch(), time.Now()
			f.delay, f.errs = time.Second, map[string]error{"a": err, "b": err}
			f.run(peersync.Loop{Ready: ready, OnTimeout: timedOut.Open})
			<-ready.Opened()
			if got := time.Since(start); got != want {
				t.Errorf("exchanges return %v: ready after %v, want %v", err, got, want)
			}
			if time.Sleep(time.Minute); timedOut.IsOpen() != (err != nil) {
				t.Errorf("exchanges return %v: OnTimeout called = %v", err, timedOut.IsOpen())
			}
		})
	}
}
