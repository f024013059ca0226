package peer_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node/peer"
	"github.com/ringmod/ringmod/ring"
)

func TestFetchModesOrderTheCoordinators(t *testing.T) {
	t.Parallel()
	view := ringtest.View(t,
		ringtest.Node("hq", "hq"), ringtest.Node("lab", "lab").WithFetch(ring.FetchLocal),
		ringtest.Node("office", "office").WithFetch(ring.FetchRemote), ringtest.Node("shop", "shop").WithFetch(ring.FetchRemote))
	for self, want := range map[string][]string{"hq": {"hq"}, "lab": {"lab", "hq"}, "office": {"hq", "office", "shop"}} {
		peers := peer.New(peer.Config{Self: self, Region: self, View: func() *ring.View { return view }, Nodes: newNodes(t)})
		for i := range 20 { // each region is the home of some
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
