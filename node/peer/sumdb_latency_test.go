package peer_test

import (
	"context"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/peer"
	"github.com/ringmod/ringmod/ring"
)

// roundTrip is how long the fake checksum database takes to respond.
const roundTrip = time.Second

// forwardedLookup holds a module version, the ID of the coordinator of its checksum lookup, and the
// ID of another node, which forwards the lookup to that coordinator.
type forwardedLookup struct {
	module      module.Version
	coordinator string
	other       string
}

func newForwardedLookup(view *ring.View, path string) forwardedLookup {
	lookup := target.MustParse("sumdb/" + dbName + "/lookup/" + path + "@v1.0.0")
	ranks := view.Next().Ranks("a", ring.OfTarget(lookup))
	return forwardedLookup{lookup.Module(), view.Member(ranks[0]).ID, view.Member(ranks[1]).ID}
}

// startWithDatabase starts all members of view and returns each one's checksum database client.
func (w *world) startWithDatabase(t *testing.T, view *ring.View, d *database) map[string]*sumdb.DB {
	t.Helper()
	clients := map[string]*sumdb.DB{}
	for _, m := range view.Members() {
		w.start(m.ID, view, func(cfg *node.Config) {
			d.client(t)(cfg)
			clients[m.ID] = cfg.Databases[0]
		})
	}
	return clients
}

// The node that forwards a lookup gets the tiles from the lookup's coordinator, not from the
// database again, even in a cluster so large that the coordinator is not ranked for those tiles.
func TestForwardedLookupTakesTwoRoundTripsToTheDatabase(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{3, 24} {
		synctest.Test(t, func(t *testing.T) {
			d := newDatabase(t)
			view := ringtest.View(t, members(nodes, "a")...)
			clients := newWorld(t, nil).startWithDatabase(t, view, d)
			time.Sleep(time.Hour) // Peek queries extra nodes for a while after startup, so wait until that ends
			for _, name := range []string{"a", "b", "c", "d"} {
				f := newForwardedLookup(view, "example.com/"+name)
				start, tiles := time.Now(), d.count("tile/")
				if _, err := clients[f.other].Lookup(t.Context(), f.module, cacheapi.Options{}); err != nil {
					t.Fatal(err)
				}
				if took, fetched := time.Since(start)/roundTrip, d.count("tile/")-tiles; took != 2 || fetched != 1 {
					t.Errorf("%d nodes, %v: %d round trips and %d tile requests, want 2 and 1", nodes, f.module, took, fetched)
				}
			}
		})
	}
}

func TestForwardedLookupForAPrefetchHasLowPriorityUntilAClientNeedsIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newDatabase(t)
		var mu sync.Mutex
		ahead := map[string]bool{}
		d.observe = func(o cacheapi.Options, rest string) {
			mu.Lock()
			defer mu.Unlock()
			kind, _, _ := strings.Cut(rest, "/")
			ahead[kind] = o.IsPrefetch()
		}
		view := ringtest.View(t, members(3, "a")...)
		clients := newWorld(t, nil).startWithDatabase(t, view, d)
		f := newForwardedLookup(view, "example.com/m")
		wanted, want := context.WithCancel(t.Context())
		time.AfterFunc(roundTrip/2, want)
		start := time.Now()
		if _, err := clients[f.other].Lookup(t.Context(), f.module, cacheapi.Options{Purpose: purpose.Prefetch, Demand: wanted}); err != nil {
			t.Fatal(err)
		}
		mu.Lock()
		defer mu.Unlock()
		if !ahead["lookup"] || ahead["tile"] {
			t.Errorf("low priority: %v, want the lookup but not the tile", ahead)
		}
		if took, lookups := time.Since(start)/roundTrip, d.count("lookup/"); took != 2 || lookups != 1 {
			t.Errorf("%d round trips and %d lookups, want 2 and 1", took, lookups)
		}
	})
}

// A coordinator from an older release rejects low-priority lookups.
func TestLowPriorityLookupRejectedByAnOlderNodeIsRetriedAtNormalPriority(t *testing.T) {
	t.Parallel()
	view := ringtest.View(t, members(3, "a")...)
	f := newForwardedLookup(view, "example.com/m")
	lookup, err := target.ForLookup(dbName, f.module)
	if err != nil {
		t.Fatal(err)
	}
	peers := peer.New(peer.Config{Self: f.other, Region: "a", View: func() *ring.View { return view }, Nodes: olderNodes{}})
	data, err := peers.FetchLookup(t.Context(), lookup, cacheapi.Options{Purpose: purpose.Prefetch, Demand: t.Context()})
	if err != nil || string(data) != f.coordinator {
		t.Errorf("Fetch = %q, %v, want the response of %s", data, err, f.coordinator)
	}
}

// olderNodes simulates nodes of an older release. They have nothing cached, reject prefetches of
// lookups, and otherwise respond with their own ID.
type olderNodes struct{ peer.Nodes }

func (olderNodes) Usable(string) bool { return true }

func (olderNodes) Get(_ context.Context, id string, req cacheapi.Request, _ wire.Options) (*cacheapi.Object, error) {
	switch {
	case req.Mode == cacheapi.Peek:
		return nil, fault.NotCached(req.Target)
	case req.IsPrefetch():
		return nil, fault.NotPrefetchable(req.Target)
	}
	return &cacheapi.Object{Size: int64(len(id)), Body: io.NopCloser(strings.NewReader(id))}, nil
}
