package hotcopy_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node/hotcopy"
	"github.com/ringmod/ringmod/ring"
)

// viewOf returns a view of n nodes in region eu, with 2 replicas.
func viewOf(t testing.TB, n int) *ring.View {
	t.Helper()
	var members []ring.Member
	for i := range n {
		members = append(members, ringtest.Node("n"+strconv.Itoa(i), "eu"))
	}
	return ringtest.View(t, members...)
}

func newKeys(v *ring.View) *hotcopy.Keys {
	return hotcopy.New(hotcopy.Config{Self: "n0", Region: "eu", View: func() *ring.View { return v }})
}

// send simulates requests for name for the given duration and returns the last result of Sent. The
// rate parameter is the requests per second that this node gets while only the replicas serve name;
// the simulated rate drops as the fanout grows.
func send(k *hotcopy.Keys, name target.Target, rate float64, size int64, duration time.Duration) (fanout int) {
	for end := time.Now().Add(duration); time.Now().Before(end); {
		localRate := rate * 2 / float64(max(2, fanout))
		time.Sleep(time.Duration(float64(time.Second) / localRate))
		fanout = k.Sent(name, size)
	}
	return fanout
}

func TestFanoutDependsOnRequestRateAndShareOfTraffic(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name      string
		nodes     int
		rate      float64
		size      int64
		otherRate float64 // requests per second for another object of 1 MiB
		want      int
	}{
		{"low rate", 6, 40, 1000, 0, 0},
		{"just above the limit", 6, 60, 1000, 0, 3},
		{"nearly twice the limit", 6, 95, 1000, 0, 4},
		{"far above the limit", 6, 5000, 1000, 0, 5},
		{"only replicas", 2, 5000, 1000, 0, 0},
		{"one node besides the replicas", 3, 5000, 1000, 0, 3},
		{"large, all of the traffic", 6, 10, 4 << 20, 0, 5},
		{"large, but rarely requested", 6, 1, 400 << 20, 0, 0},
		{"large share of little traffic", 6, 10, 100 << 10, 0, 0},
		{"a small share", 6, 10, 1 << 20, 45, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				k := newKeys(viewOf(t, test.nodes))
				stop := make(chan struct{})
				if test.otherRate > 0 {
					go func() {
						for {
							select {
							case <-stop:
								return
							case <-time.After(time.Duration(float64(time.Second) / test.otherRate)):
								k.Sent(target.MustParse("example.com/other/@v/v1.0.0.zip"), 1<<20)
							}
						}
					}()
				}
				got := send(k, target.MustParse("example.com/m/@v/v1.0.0.zip"), test.rate, test.size, 16*time.Second)
				close(stop)
				if got != test.want {
					t.Errorf("spread over %d ranks, want %d", got, test.want)
				}
			})
		})
	}
}

// Spreading reads over more ranks lowers this node's load. That alone must not reset the fanout.
func TestFanoutPersistsUntilTheTotalLoadDrops(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		k, name := newKeys(viewOf(t, 6)), target.MustParse("example.com/m/@v/v1.0.0.info")
		for range 60 {
			if got := send(k, name, 120, 1000, 5*time.Second); got != 5 {
				t.Fatalf("120/s: spread over %d ranks, want 5", got)
			}
		}
		if got := send(k, name, 5, 1000, 5*time.Second); got != 0 {
			t.Errorf("at a low rate: spread over %d ranks, want only the replicas", got)
		}
	})
}

func TestFilesOfAVersionBecomeHotTogetherWithoutAffectingOtherVersions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		k := newKeys(viewOf(t, 6))
		for i := range 1000 {
			time.Sleep(time.Millisecond)
			k.Sent(target.MustParse("example.com/m/@v/v1.0.0.info"), 100)
			if got := k.Sent(target.MustParse(fmt.Sprintf("example.com/m/@v/v1.%d.0.info", i+1)), 100); got != 0 {
				t.Fatalf("v1.%d.0, requested once, is spread over %d ranks", i+1, got)
			}
		}
		if got := k.Sent(target.MustParse("example.com/m/@v/v1.0.0.zip"), 100); got != 3 {
			t.Errorf("the zip of a hot version: %d ranks, want 3 to begin with", got)
		}
		if got := send(k, target.MustParse("example.com/m/@v/list"), 5000, 100, time.Second); got != 0 {
			t.Errorf("a list is spread over %d ranks", got)
		}
	})
}

// fakeNodes implements both hotcopy.Nodes and hotcopy.Node.
type fakeNodes struct {
	t       *testing.T
	holders []string // IDs of the nodes that have the object
	gate    chan struct{}

	mu        sync.Mutex
	requested []string
	stored    map[string]int
	panic     bool
}

func (f *fakeNodes) Usable(string) bool { return true }

func (f *fakeNodes) Get(_ context.Context, id string, req cacheapi.Request, _ wire.Options) (*cacheapi.Object, error) {
	if req.Mode != cacheapi.Peek {
		f.t.Errorf("request to %s has mode %d, want Peek, the only mode that never fetches", id, req.Mode)
	}
	f.mu.Lock()
	f.requested = append(f.requested, id)
	panics := f.panic
	f.mu.Unlock()
	<-f.gate
	if panics {
		panic("a bad answer")
	}
	if !slices.Contains(f.holders, id) {
		return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
	}
	return &cacheapi.Object{Body: io.NopCloser(bytes.NewReader(nil))}, nil
}

func (f *fakeNodes) TakeHot(_ context.Context, t target.Target, obj *cacheapi.Object) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stored[t.String()]++
	return errors.Join(obj.Body.Close())
}

func TestOnlyNonReplicasWithinTheFanoutPullHotCopies(t *testing.T) {
	t.Parallel()
	v := viewOf(t, 6)
	name := target.MustParse("example.com/m/@v/v1.0.0.zip")
	var ranks []string
	for _, i := range v.Next().Ranks("eu", ring.OfTarget(name)) {
		ranks = append(ranks, v.Member(i).ID)
	}
	for _, test := range []struct {
		name    string
		self    string
		ranks   int
		holders []string
		stored  int
	}{
		{"first rank after the replicas", ranks[2], 3, ranks[:2], 1},
		{"last rank", ranks[4], 5, ranks[:2], 1},
		{"one replica has it", ranks[4], 5, ranks[1:2], 1},
		{"no replica has it", ranks[4], 5, ranks[2:4], 0},
		{"rank beyond the fanout", ranks[4], 4, ranks[:2], 0},
		{"a replica", ranks[1], 5, ranks[:1], 0},
		{"not spread", ranks[2], 0, ranks[:2], 0},
		{"fanout exceeds the number of nodes", ranks[2], 1 << 30, ranks[:2], 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				f := &fakeNodes{t: t, holders: test.holders, gate: make(chan struct{}), stored: map[string]int{}}
				k := hotcopy.New(hotcopy.Config{Self: test.self, Region: "eu", View: func() *ring.View { return v }, Nodes: f, Node: f})
				ctx, cancel := context.WithCancel(t.Context())
				done := make(chan error)
				go func() { done <- k.Run(ctx) }()
				for range 100 { // must be coalesced into one pull
					k.Lacks(name, test.ranks)
				}
				synctest.Wait()
				close(f.gate)
				synctest.Wait()
				if got := f.stored[name.String()]; got != test.stored {
					t.Errorf("%d copies stored, want %d (requested from %q)", got, test.stored, f.requested)
				}
				for _, id := range f.requested {
					if !slices.Contains(ranks[:2], id) {
						t.Errorf("pulled from %s, which is not a replica", id)
					}
				}
				cancel()
				if err := <-done; err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestPanickingPullIsRetriedOnlyAfterADelay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		v, name := viewOf(t, 6), target.MustParse("example.com/m/@v/v1.0.0.zip")
		spare := v.Member(v.Next().Ranks("eu", ring.OfTarget(name))[2]).ID
		f := &fakeNodes{t: t, gate: make(chan struct{}), stored: map[string]int{}, panic: true}
		close(f.gate)
		k := hotcopy.New(hotcopy.Config{Self: spare, Region: "eu", View: func() *ring.View { return v }, Nodes: f, Node: f})
		go func() { _ = k.Run(t.Context()) }()
		miss := func() int {
			k.Lacks(name, 5)
			synctest.Wait()
			return len(f.requested)
		}
		if got := miss(); got != 2 {
			t.Errorf("%d requests to replicas, want one to each", got)
		}
		if got := miss(); got != 2 {
			t.Errorf("%d requests to replicas, want no retry before the delay", got)
		}
		time.Sleep(6 * time.Second)
		if got := miss(); got != 4 {
			t.Errorf("%d requests to replicas, want a second one to each", got)
		}
	})
}

func BenchmarkSent(b *testing.B) {
	var names []target.Target
	for i := range 1000 {
		names = append(names, target.MustParse(fmt.Sprintf("github.com/someone/something/v2/part%d/@v/v1.2.3.info", i)))
	}
	random := func() target.Target { return names[rand.IntN(len(names))] }
	for _, bench := range []struct {
		name string
		view *ring.View // if nil, no version becomes hot
		pick func() target.Target
	}{
		{"many", nil, random},
		{"one", nil, func() target.Target { return names[0] }},
		{"many hot", viewOf(b, 6), random},
		{"one hot", viewOf(b, 6), func() target.Target { return names[0] }},
	} {
		b.Run(bench.name, func(b *testing.B) {
			k := newKeys(bench.view)
			b.ReportAllocs()
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					k.Sent(bench.pick(), 1000)
				}
			})
		})
	}
}
