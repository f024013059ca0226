package peer_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/peer"
	"github.com/ringmod/ringmod/ring"
)

func TestCoordinatorOrderDependsOnFetchMode(t *testing.T) {
	t.Parallel()
	view := ringtest.View(t,
		ringtest.Node("hq", "hq"), ringtest.Node("lab", "lab").WithFetch(ring.FetchLocal),
		ringtest.Node("office", "office").WithFetch(ring.FetchRemote), ringtest.Node("shop", "shop").WithFetch(ring.FetchRemote))
	for self, want := range map[string][]string{"hq": {"hq"}, "lab": {"lab", "hq"}, "office": {"hq", "office", "shop"}} {
		peers := peer.New(peer.Config{Self: self, Region: self, View: func() *ring.View { return view }, Nodes: newNodes(t)})
		for i := range 20 { // use several modules to vary the home region
			var got []string
			for _, c := range peers.Coordinators(target.MustParse(fmt.Sprintf("example.com/m%d/@v/v1.0.0.zip", i))) {
				got = append(got, c.ID)
			}
			if !slices.Equal(got[:len(want)], want) || self != "lab" && slices.Contains(got, "lab") {
				t.Errorf("coordinators of %s: %v, want %v first and lab only for itself", self, got, want)
			}
		}
	}
}

func TestNearestRegionComesFirstOnlyForItselfAndWhileItCanStore(t *testing.T) {
	t.Parallel()
	full := ringtest.Node("full", "full").WithFetch(ring.FetchNearest)
	full.ReadOnly = true
	view := ringtest.View(t, ringtest.Node("near", "near").WithFetch(ring.FetchNearest), full, ringtest.Node("shared", "shared").WithFetch(ring.FetchShared))
	for _, self := range []string{"near", "full", "shared"} {
		peers := peer.New(peer.Config{Self: self, Region: self, View: func() *ring.View { return view }, Nodes: newNodes(t)})
		for i := range 20 { // use several modules to vary the home region
			zip := target.MustParse(fmt.Sprintf("example.com/m%d/@v/v1.0.0.zip", i))
			want := slices.Clone(view.Next().Homes(ring.OfTarget(zip)))
			if self == "near" {
				want = slices.Insert(slices.DeleteFunc(want, func(id string) bool { return id == self }), 0, self)
			}
			var got []string
			for _, c := range peers.Coordinators(zip) {
				got = append(got, c.ID)
			}
			if !slices.Equal(got, want) {
				t.Errorf("coordinators of %s for %s: %v, want %v", zip, self, got, want)
			}
		}
	}
}

func TestNodeTriesItsOwnUpstreamAfterANotFoundFromADifferentUpstream(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		own   string
		found bool
	}{"different mirror": {"mirror.example", true}, "same mirror": {"origin", false}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				view := ringtest.View(t, member("a-1", ring.Active), member("b-1", ring.Active))
				mod := target.MustParse("example.com/m/@v/v1.0.0.mod")
				homes := view.Next().Homes(ring.OfTarget(mod))
				home, other := homes[0]+"-1", homes[1]+"-1"
				w := newWorld(t, map[string][]byte{mod.String(): []byte("module example.com/m\n")})
				w.start(home, view, func(cfg *node.Config) { cfg.Source = &origin{fetched: map[string]int{}} })
				w.start(other, view, func(cfg *node.Config) {
					cfg.Peers = peer.New(peer.Config{
						Self: other, Region: homes[1], View: func() *ring.View { return view }, Nodes: w.connect(other, view), Upstreams: []string{test.own},
					})
				})
				if _, err := fetch(t.Context(), w.connect("g-1", view), other, mod); (err == nil) != test.found {
					t.Errorf("got %v, want found = %t", err, test.found)
				}
			})
		})
	}
}
