package daemon

import (
	"testing"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node/peer"
	"github.com/ringmod/ringmod/ring"
)

type allNodesUsable struct{ peer.Nodes }

func (allNodesUsable) Usable(string) bool { return true }

// A node archives only the objects that it coordinates. A cluster's first node must therefore
// coordinate even while it is joining. Otherwise its new objects would stay unarchived until its
// next scan, minutes later.
func TestFirstNodeIsTheCoordinatorEvenWhileJoining(t *testing.T) {
	t.Parallel()
	joining := ringtest.Node("self", "eu")
	joining.State = ring.Joining
	for name, test := range map[string]struct {
		view *ring.View
		want bool
	}{
		"before there is a view":    {nil, true},
		"the first node, joining":   {ringtest.View(t, joining), true},
		"the first node":            {ringtest.View(t, ringtest.Node("self", "eu")), true},
		"joining another node":      {ringtest.View(t, joining, ringtest.Node("other", "eu")), false},
		"in a region without nodes": {ringtest.View(t, ringtest.Node("other", "us")), false},
	} {
		others := peer.New(peer.Config{Self: "self", Region: "eu", View: func() *ring.View { return test.view }, Nodes: allNodesUsable{}})
		if got := coordinates(others)(target.MustParse("example.com/m/@v/v1.0.0.zip")); got != test.want {
			t.Errorf("%s: coordinates = %v, want %v", name, got, test.want)
		}
	}
}
