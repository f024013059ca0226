package cluster_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/ring"
)

var (
	unavailable = &wire.PeerError{Node: "n", Code: codes.Unavailable, Err: errors.New("connection refused")}
	overloaded  = &wire.PeerError{Node: "n", Code: codes.ResourceExhausted, Err: wire.ErrStreamLimit}
	corrupt     = &wire.PeerError{Node: "n", Code: codes.DataLoss, Err: wire.ErrProtocol}
)

func cacheError(r cacheapi.Reason) error { return &cacheapi.Error{Reason: r, Text: r.String()} }

// threeNodes returns a region of three nodes and their IDs in rank order for name. Only the node
// ranks[first] is in the gateway's zone, so reads go to it before the others.
func threeNodes(t testing.TB, name string, first int) (f *fakeNodes, ranks []string) {
	t.Helper()
	var members []ring.Member
	for _, id := range []string{"n1", "n2", "n3"} {
		members = append(members, ring.Member{ID: id, Region: "eu", State: ring.Active, Role: ring.Node, Weight: 1, Addr: id + ":1"})
	}
	ranks = newNodesOf(t, members...).ranks(name) // zones can change the ranks, so retry until they are stable
	for try := range 3 {
		for i := range members {
			members[i].Zone = "z"
			if members[i].ID == ranks[first] {
				members[i].Zone = "a"
			}
		}
		f = newNodesOf(t, members...)
		if now := f.ranks(name); now[first] == ranks[first] {
			return f, now
		} else if try == 2 {
			t.Fatalf("ranks move with zones: %v, %v", ranks, now)
		} else {
			ranks = now
		}
	}
	return f, ranks
}

// byRank replaces the node IDs in calls with their ranks, such as "r0".
func byRank(ranks []string, calls []string) []string {
	for i := range calls {
		for rank, id := range ranks {
			calls[i] = strings.Replace(calls[i], id, fmt.Sprintf("r%d", rank), 1)
		}
	}
	return calls
}

// This test checks the steps table in failover.go through Cluster.Get. In the case names, a
// "reader" is a replica other than the coordinator.
func TestKindOfNodeErrorDeterminesWhetherARequestFailsOver(t *testing.T) {
	t.Parallel()
	data := []byte("module example.com/m\n")
	tests := []struct {
		name   string
		target string
		first  int // rank of the only node in the gateway's zone
		setup  func(ranks []*fakeNode)
		calls  []string
		want   cacheapi.Reason // expected error reason, if ok is false
		ok     bool
	}{
		{"cached on a near node", modName, 1, func(r []*fakeNode) { r[1].objects[modName] = data }, []string{"r1 cached"}, 0, true},
		{"cached on the coordinator", modName, 0, func(r []*fakeNode) { r[0].objects[modName] = data }, []string{"r0 fill"}, 0, true},
		{"not cached", modName, 1, func([]*fakeNode) {}, []string{"r1 cached", "r0 fill"}, 0, true},
		{"not cached, coordinator near", modName, 0, func([]*fakeNode) {}, []string{"r0 fill"}, 0, true},
		{"list", listName, 1, func(r []*fakeNode) { r[1].objects[listName] = []byte("old") }, []string{"r0 fill"}, 0, true},
		// In an OnlyIfCached call, only Malformed and Purged are final errors.
		{"reader: not found", modName, 1, func(r []*fakeNode) { r[1].missErr = cacheError(cacheapi.NotFound) }, []string{"r1 cached", "r0 fill"}, 0, true},
		{"reader: gone", modName, 1, func(r []*fakeNode) { r[1].missErr = cacheError(cacheapi.Gone) }, []string{"r1 cached", "r0 fill"}, 0, true},
		{"reader: denied", modName, 1, func(r []*fakeNode) { r[1].missErr = cacheError(cacheapi.Denied) }, []string{"r1 cached", "r0 fill"}, 0, true},
		{"reader: broken", modName, 1, func(r []*fakeNode) { r[1].missErr = cacheError(cacheapi.Broken) }, []string{"r1 cached", "r0 fill"}, 0, true},
		{"reader: slow", modName, 1, func(r []*fakeNode) { r[1].missErr = cacheError(cacheapi.Slow) }, []string{"r1 cached", "r0 fill"}, 0, true},
		{"reader: mismatch", modName, 1, func(r []*fakeNode) { r[1].missErr = cacheError(cacheapi.Mismatch) }, []string{"r1 cached", "r0 fill"}, 0, true},
		{"reader: malformed", modName, 1, func(r []*fakeNode) { r[1].missErr = cacheError(cacheapi.Malformed) }, []string{"r1 cached"}, cacheapi.Malformed, false},
		{"reader: busy", modName, 1, func(r []*fakeNode) { r[1].err = cacheError(cacheapi.Busy) }, []string{"r1 cached", "r0 fill"}, 0, true},
		{"reader: overloaded", modName, 1, func(r []*fakeNode) { r[1].err = overloaded }, []string{"r1 cached", "r0 fill"}, 0, true},
		{"reader: internal", modName, 1, func(r []*fakeNode) { r[1].err = cacheError(cacheapi.Internal) }, []string{"r1 cached", "r0 fill"}, 0, true},
		{"reader: dead", modName, 1, func(r []*fakeNode) { r[1].err = unavailable }, []string{"r1 cached", "r0 fill"}, 0, true},
		{"reader: bad copy", modName, 1, func(r []*fakeNode) { r[1].err = corrupt }, []string{"r1 cached", "r0 fill"}, 0, true},
		{"reader: unknown error", modName, 1, func(r []*fakeNode) { r[1].err = errors.New("?") }, []string{"r1 cached", "r0 fill"}, 0, true},
		{"reader: unknown reason", modName, 1, func(r []*fakeNode) { r[1].err = cacheError(99) }, []string{"r1 cached", "r0 fill"}, 0, true},
		// Purged is final from any node. After most other fill errors, the remaining replica is
		// checked for a copy. If the coordinator itself fails, the next one fills.
		{"reader: purged", modName, 1, func(r []*fakeNode) { r[1].missErr, r[0].objects[modName] = cacheError(cacheapi.Purged), data }, []string{"r1 cached"}, cacheapi.Purged, false},
		{"coordinator: purged", modName, 0, func(r []*fakeNode) { r[0].fillErr, r[1].objects[modName] = cacheError(cacheapi.Purged), data }, []string{"r0 fill"}, cacheapi.Purged, false},
		{"coordinator: not found", modName, 0, func(r []*fakeNode) { r[0].fillErr = cacheError(cacheapi.NotFound) }, []string{"r0 fill", "r1 cached"}, cacheapi.NotFound, false},
		{"coordinator: gone", modName, 0, func(r []*fakeNode) { r[0].fillErr = cacheError(cacheapi.Gone) }, []string{"r0 fill", "r1 cached"}, cacheapi.Gone, false},
		{"coordinator: offline", modName, 0, func(r []*fakeNode) { r[0].fillErr = cacheError(cacheapi.NotCached) }, []string{"r0 fill", "r1 cached"}, cacheapi.NotCached, false},
		{"coordinator: denied", modName, 0, func(r []*fakeNode) { r[0].fillErr = cacheError(cacheapi.Denied) }, []string{"r0 fill", "r1 cached"}, cacheapi.Denied, false},
		{"coordinator: broken", modName, 0, func(r []*fakeNode) { r[0].fillErr = cacheError(cacheapi.Broken) }, []string{"r0 fill", "r1 cached"}, cacheapi.Broken, false},
		{"coordinator: slow", modName, 0, func(r []*fakeNode) { r[0].fillErr = cacheError(cacheapi.Slow) }, []string{"r0 fill", "r1 cached"}, cacheapi.Slow, false},
		{"coordinator: mismatch", modName, 0, func(r []*fakeNode) { r[0].fillErr = cacheError(cacheapi.Mismatch) }, []string{"r0 fill", "r1 cached"}, cacheapi.Mismatch, false},
		{"coordinator: malformed", modName, 0, func(r []*fakeNode) { r[0].fillErr = cacheError(cacheapi.Malformed) }, []string{"r0 fill"}, cacheapi.Malformed, false},
		{"coordinator: not found, but cached elsewhere", modName, 0, func(r []*fakeNode) {
			r[0].fillErr, r[1].objects[modName] = cacheError(cacheapi.NotFound), data
		}, []string{"r0 fill", "r1 cached"}, 0, true},
		{"both: not found", modName, 1, func(r []*fakeNode) { r[0].fillErr = cacheError(cacheapi.NotFound) }, []string{"r1 cached", "r0 fill"}, cacheapi.NotFound, false},
		{"coordinator: busy", modName, 0, func(r []*fakeNode) { r[0].err = cacheError(cacheapi.Busy) }, []string{"r0 fill", "r1 fill"}, 0, true},
		{"coordinator: overloaded", modName, 0, func(r []*fakeNode) { r[0].err = overloaded }, []string{"r0 fill", "r1 fill"}, 0, true},
		{"coordinator: internal", modName, 0, func(r []*fakeNode) { r[0].err = cacheError(cacheapi.Internal) }, []string{"r0 fill", "r1 fill"}, 0, true},
		{"coordinator: dead", modName, 0, func(r []*fakeNode) { r[0].err = unavailable }, []string{"r0 fill", "r1 fill"}, 0, true},
		{"coordinator: bad copy", modName, 0, func(r []*fakeNode) { r[0].err = corrupt }, []string{"r0 fill", "r1 fill"}, 0, true},
		{"both dead", modName, 0, func(r []*fakeNode) { r[0].err, r[1].err = unavailable, unavailable }, []string{"r0 fill", "r1 fill", "r2 fill"}, 0, true},
		{"reader misses, coordinator dead", modName, 1, func(r []*fakeNode) { r[0].err = unavailable }, []string{"r1 cached", "r0 fill", "r1 fill"}, 0, true},
		{"coordinator known to be down", modName, 1, func(r []*fakeNode) { r[0].down = true }, []string{"r1 fill"}, 0, true},
		{"coordinator full", modName, 1, func(r []*fakeNode) { r[0].member.ReadOnly = true }, []string{"r1 cached", "r0 fill"}, 0, true}, // the view was built before ReadOnly was set, so r0 is still the coordinator
		{"reader misses, all fills fail", modName, 1, func(r []*fakeNode) {
			for _, n := range r {
				n.fillErr = cacheError(cacheapi.Internal)
			}
		}, nil, cacheapi.Busy, false},
		{"all busy", modName, 0, func(r []*fakeNode) {
			for _, n := range r {
				n.err = cacheError(cacheapi.Busy)
			}
		}, []string{"r0 fill", "r1 fill", "r2 fill"}, cacheapi.Busy, false},
		// The remaining cases request a version list, which is mutable.
		{"list: not found", listName, 1, func(r []*fakeNode) {
			r[0].fillErr, r[1].objects[listName] = cacheError(cacheapi.NotFound), []byte("old")
		}, []string{"r0 fill"}, cacheapi.NotFound, false},
		{"list: denied", listName, 1, func(r []*fakeNode) { r[0].fillErr = cacheError(cacheapi.Denied) }, []string{"r0 fill"}, cacheapi.Denied, false},
		{"list: broken", listName, 1, func(r []*fakeNode) { r[0].fillErr = cacheError(cacheapi.Broken) }, []string{"r0 fill", "r1 cached"}, cacheapi.Broken, false},
		{"list: upstream slow, but cached elsewhere", listName, 1, func(r []*fakeNode) {
			r[0].fillErr, r[1].objects[listName] = cacheError(cacheapi.Slow), data
		}, []string{"r0 fill", "r1 cached"}, 0, true},
		{"list: dead", listName, 1, func(r []*fakeNode) { r[0].err = unavailable }, []string{"r0 fill", "r1 fill"}, 0, true},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				f, ranks := threeNodes(t, test.target, test.first)
				f.upstream[test.target] = data
				var nodes []*fakeNode
				for _, id := range ranks {
					nodes = append(nodes, f.nodes[id])
				}
				test.setup(nodes)
				got, _, err := get(t, newCluster(t, f, nil), request(t, test.target))
				if test.ok && (err != nil || !bytes.Equal(got, data)) || !test.ok && !reasonIs(err, test.want) {
					t.Errorf("got %q, %v, want ok %t, %v", got, err, test.ok, test.want)
				}
				if calls := byRank(ranks, f.takeCalls()); !slices.Equal(calls, test.calls) && test.calls != nil {
					t.Errorf("got calls %q, want %q", calls, test.calls)
				}
			})
		})
	}
}

func TestCachedOnlyRequestReadsAListFromTheCoordinator(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, ranks := threeNodes(t, listName, 1)
		f.nodes[ranks[0]].objects[listName], f.nodes[ranks[1]].objects[listName] = []byte("new"), []byte("old")
		req := request(t, listName)
		req.Mode = cacheapi.OnlyIfCached
		checkGet(t, newCluster(t, f, nil), req, []byte("new"))
	})
}

func TestCachedOnlyRequestSearchesAllNodesAndNeverFills(t *testing.T) {
	t.Parallel()
	data := []byte("module example.com/m\n")
	for _, name := range []string{modName, listName} {
		for holder := -1; holder < 4; holder++ {
			synctest.Test(t, func(t *testing.T) {
				f := newNodes(t, "eu/a/n1", "eu/b/n2", "eu/c/n3", "us//u1")
				f.upstream[name], f.maxFills = data, 0
				holders := append(f.ranks(name), "u1")
				if holder >= 0 {
					f.nodes[holders[holder]].objects[name] = data
				}
				req := request(t, name)
				req.Mode = cacheapi.OnlyIfCached
				got, obj, err := get(t, newCluster(t, f, nil), req)
				switch {
				case holder < 0:
					if !reasonIs(err, cacheapi.NotCached) {
						t.Errorf("%s: got %v, want NotCached", name, err)
					}
				case err != nil || !bytes.Equal(got, data):
					t.Errorf("%s at %s: got %q, %v", name, holders[holder], got, err)
				case (obj.Source == cacheapi.Region) != (holder == 3):
					t.Errorf("%s at %s: source %v", name, holders[holder], obj.Source)
				}
			})
		}
	}
}

// During the failover, fakeNodes also checks that only one node at a time is allowed to fill.
func TestTimeoutsOfUnresponsiveNodesDoNotAddUp(t *testing.T) {
	t.Parallel()
	for _, name := range []string{zipName, modName, listName} {
		synctest.Test(t, func(t *testing.T) {
			f := newNodes(t, "eu/a/n1", "eu/a/n2", "eu/b/n3", "eu/b/n4", "eu/c/n5")
			f.upstream[name] = pattern(100)
			ranks := f.ranks(name)
			for _, id := range ranks[:4] {
				f.nodes[id].silent = true
			}
			c := newCluster(t, f, nil)
			start := time.Now()
			checkGet(t, c, request(t, name), pattern(100))
			if took := time.Since(start); took > 5*time.Second {
				t.Errorf("%s took %v, want at most one timeout and one health check", name, took)
			}
			if f.fetched != 1 {
				t.Errorf("%s: got %d upstream fetches, want 1", name, f.fetched)
			}
		})
	}
}

// The only working node is wrongly marked as down. Seeking in a zip makes a second request, which
// must not wait for the other regions again.
func TestTimeoutsOfUnresponsiveRegionsDoNotAddUp(t *testing.T) {
	t.Parallel()
	data := pattern(300 << 10)
	for _, name := range []string{zipName, modName, listName} {
		synctest.Test(t, func(t *testing.T) {
			f := newNodes(t, "eu/a/e1", "us/a/u1", "us/a/u2", "asia/a/a1", "asia/a/a2", "brazil/a/b1")
			for id, n := range f.nodes {
				n.down, n.silent = id == "e1", id != "e1"
			}
			f.nodes["e1"].objects[name] = data
			start := time.Now()
			req := request(t, name)
			req.Whole = name == zipName
			obj, err := newCluster(t, f, nil).Get(t.Context(), req)
			if err != nil {
				t.Fatal(err)
			}
			defer obj.Body.Close()
			if _, err := obj.Body.(io.Seeker).Seek(1000, io.SeekStart); err != nil {
				t.Error(err)
			}
			if got, err := io.ReadAll(obj.Body); err != nil || !bytes.Equal(got, data[1000:]) {
				t.Errorf("%s: got %d bytes, %v", name, len(got), err)
			}
			if took := time.Since(start); took > 2*wire.Silence {
				t.Errorf("%s took %v, want at most one timeout and two health checks", name, took)
			}
		})
	}
}
