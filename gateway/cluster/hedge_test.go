package cluster_test

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
)

// Without a hedge, an unresponsive coordinator delays a read by wire.Silence, and any other
// unresponsive replica delays it by the shorter timeout from firstTimeout. With a hedge, the read
// waits only for the hedge delay.
func TestUnresponsiveNodeDelaysAReadUntilHedgeOrTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, ranks := threeNodes(t, modName, 0)
		f.nodes[ranks[0]].silent, f.nodes[ranks[1]].down = true, true // no replica is left to hedge with
		f.nodes[ranks[2]].objects[modName] = []byte("m")
		start := time.Now()
		checkGet(t, newCluster(t, f, nil), request(t, modName), []byte("m"))
		if got := time.Since(start); got != wire.Silence {
			t.Errorf("after %v, want %v", got, wire.Silence)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		f, ranks := threeNodes(t, modName, 1)
		f.nodes[ranks[1]].silent = true
		f.nodes[ranks[0]].objects[modName] = []byte("m")
		c := newCluster(t, f, nil)
		for range 20 { // use up the initial hedge budget
			start := time.Now()
			checkGet(t, c, request(t, modName), []byte("m"))
			if got := time.Since(start); got != 5*time.Millisecond {
				t.Errorf("hedged after %v, want 5ms", got)
			}
		}
		checkGet(t, c, request(t, modName), []byte("m")) // uses the hedge that those 20 requests earned
		start := time.Now()
		checkGet(t, c, request(t, modName), []byte("m"))
		if got := time.Since(start); got != 1500*time.Millisecond {
			t.Errorf("without a hedge after %v, want 1.5s", got)
		}
	})
}

// Other requests may replenish the budget while the first node is still unresponsive.
func TestHedgeDeniedByTheBudgetIsRetriedLater(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, ranks := threeNodes(t, modName, 0)
		f.nodes[ranks[0]].silent = true
		f.nodes[ranks[1]].objects[modName] = []byte("m")
		c := newCluster(t, f, nil)
		for range 21 { // use up the initial hedge budget and the one hedge earned meanwhile
			checkGet(t, c, request(t, modName), []byte("m"))
			synctest.Wait() // let the call to the unresponsive node end
		}
		list := request(t, listName)
		list.Mode = cacheapi.OnlyIfCached
		time.AfterFunc(100*time.Millisecond, func() {
			for range 20 { // these requests add to the hedge budget without using it
				go func() { _, _ = c.Get(t.Context(), list) }()
			}
		})
		start := time.Now()
		checkGet(t, c, request(t, modName), []byte("m"))
		if got, want := time.Since(start), 5*time.Millisecond+wire.Heartbeat; got != want {
			t.Errorf("hedged after %v, want %v", got, want)
		}
	})
}

func TestSlowReadsOfImmutableObjectsAreHedged(t *testing.T) {
	t.Parallel()
	data := pattern(200 << 10)
	const late = 40 * time.Millisecond
	tests := []struct {
		name  string
		first int
		setup func(ranks []*fakeNode)
		calls []string
		took  time.Duration
	}{
		{"in time", 1, func(r []*fakeNode) { r[1].delay = 4 * time.Millisecond }, []string{"r1 cached"}, 4 * time.Millisecond},
		{"late", 1, func(r []*fakeNode) { r[1].delay = late }, []string{"r1 cached", "r0 cached"}, 5 * time.Millisecond},
		{"late as usual", 1, func(r []*fakeNode) { r[1].delay, r[1].stats.P95 = late, late+1 }, []string{"r1 cached"}, late},
		{"coordinator late", 0, func(r []*fakeNode) { r[0].delay = late }, []string{"r0 fill", "r1 cached"}, 5 * time.Millisecond},
		{"hedge is later", 1, func(r []*fakeNode) { r[1].delay, r[0].delay = late, late }, []string{"r1 cached", "r0 cached"}, late},
		{"hedge misses", 1, func(r []*fakeNode) { r[1].delay = late; clear(r[0].objects) }, []string{"r1 cached", "r0 cached"}, late},
		{"hedge fails", 1, func(r []*fakeNode) { r[1].delay, r[0].err = late, unavailable }, []string{"r1 cached", "r0 cached"}, late},
		{"first fails while the hedge runs", 1, func(r []*fakeNode) {
			r[1].delay, r[1].err, r[0].delay = late, unavailable, 2*late
		}, []string{"r1 cached", "r0 cached"}, 2*late + 5*time.Millisecond},
		{"first is busy while the hedge runs", 1, func(r []*fakeNode) {
			r[1].delay, r[1].err, r[0].delay = late, cacheError(cacheapi.Busy), 2*late
		}, []string{"r1 cached", "r0 cached"}, 2*late + 5*time.Millisecond},
		{"first misses while the hedge runs", 1, func(r []*fakeNode) {
			clear(r[1].objects)
			r[1].delay, r[0].delay = late, 2*late
		}, []string{"r1 cached", "r0 cached", "r0 fill"}, 3 * late},
		{"both fail", 1, func(r []*fakeNode) {
			r[1].delay, r[1].err, r[0].err = late, unavailable, unavailable
		}, []string{"r1 cached", "r0 cached", "r2 fill"}, late},
		{"both miss", 1, func(r []*fakeNode) {
			clear(r[1].objects)
			clear(r[0].objects)
			r[1].delay = late
		}, []string{"r1 cached", "r0 cached", "r0 fill"}, late},
		{"first fails, hedge misses", 0, func(r []*fakeNode) {
			clear(r[1].objects)
			r[0].delay, r[0].err = late, unavailable
		}, []string{"r0 fill", "r1 cached", "r1 fill"}, late},
		{"no replica left", 1, func(r []*fakeNode) { r[1].delay, r[0].down = late, true }, []string{"r1 fill"}, late},
	}
	for _, test := range tests {
		for _, name := range []string{modName, zipName} {
			t.Run(test.name+" "+name[len(name)-3:], func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					f, ranks := threeNodes(t, name, test.first)
					f.upstream[name] = data
					var nodes []*fakeNode
					for _, id := range ranks {
						f.nodes[id].objects[name] = data
						nodes = append(nodes, f.nodes[id])
					}
					test.setup(nodes)
					start := time.Now()
					checkGet(t, newCluster(t, f, nil), request(t, name), data)
					if got := time.Since(start); got != test.took {
						t.Errorf("took %v, want %v", got, test.took)
					}
					if calls := byRank(ranks, f.takeCalls()); !slices.Equal(calls, test.calls) {
						t.Errorf("got calls %q, want %q", calls, test.calls)
					}
				})
			})
		}
	}
	t.Run("mutable objects are not hedged", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			f, ranks := threeNodes(t, listName, 0)
			for _, id := range ranks {
				f.nodes[id].objects[listName], f.nodes[id].delay = []byte("v1.0.0\n"), late
			}
			checkGet(t, newCluster(t, f, nil), request(t, listName), []byte("v1.0.0\n"))
			if calls := byRank(ranks, f.takeCalls()); !slices.Equal(calls, []string{"r0 fill"}) {
				t.Errorf("got calls %q", calls)
			}
		})
	})
}

func TestRetriesOnBusyNodesStayWithinTheBudget(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, _ := threeNodes(t, modName, 0)
		for _, n := range f.nodes {
			n.err = &cacheapi.Error{Reason: cacheapi.Busy, RetryAfter: 7 * time.Second}
		}
		c := newCluster(t, f, nil)
		for range 1000 {
			_, _, err := get(t, c, request(t, modName))
			if e, ok := errors.AsType[*cacheapi.Error](err); !ok || e.Reason != cacheapi.Busy || e.RetryAfter != 7*time.Second {
				t.Fatalf("got %v, want the node's Busy error", err)
			}
		}
		// Expect 1000 first attempts, 50 retries from the initial budget, and one more per 10
		// requests.
		if got := len(f.takeCalls()); got < 1140 || got > 1160 {
			t.Errorf("%d calls for 1000 requests, want 1150", got)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		f, _ := threeNodes(t, modName, 0)
		for _, n := range f.nodes {
			n.err = overloaded
		}
		if _, _, err := get(t, newCluster(t, f, nil), request(t, modName)); !reasonIs(err, cacheapi.Busy) {
			t.Errorf("got %v, want Busy", err)
		}
	})
}

func TestFailoversMayExceedTheRetryBudgetAndThenPreventHedging(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, ranks := threeNodes(t, modName, 0)
		f.nodes[ranks[0]].err, f.nodes[ranks[1]].err = unavailable, unavailable
		f.nodes[ranks[2]].objects[modName] = []byte("m")
		reg := prometheus.NewRegistry()
		c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Metrics = reg })
		for range 500 {
			checkGet(t, c, request(t, modName), []byte("m"))
		}
		const late = 40 * time.Millisecond
		f.nodes[ranks[0]].err, f.nodes[ranks[0]].delay, f.nodes[ranks[0]].objects[modName] = nil, late, []byte("m")
		start := time.Now()
		checkGet(t, c, request(t, modName), []byte("m"))
		if took := time.Since(start); took != late {
			t.Errorf("took %v, want %v without a hedge", took, late)
		}
		for name, want := range map[string]float64{"failovers_total": 1000, "hedges_total": 1, "retries_denied_total": 0, "requests_total": 501} {
			if got := valueOf(t, reg, "ringmod_cluster_"+name); got != want {
				t.Errorf("%s is %v, want %v", name, got, want)
			}
		}
		if got := valueOf(t, reg, "ringmod_cluster_hedges_total", "denied"); got != 1 {
			t.Errorf("%v hedges were denied, want 1", got)
		}
	})
}
