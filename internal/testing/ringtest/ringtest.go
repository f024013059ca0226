// Package ringtest builds cluster members and views for tests.
package ringtest

import (
	"cmp"
	"testing"

	"github.com/ringmod/ringmod/ring"
)

// Node returns an active node whose address is its ID.
func Node(id, region string) ring.Member {
	return ring.Member{ID: id, Boot: "b1", State: ring.Active, Role: ring.Node, Region: region, Weight: 1, Addr: id}
}

// View returns a view of the members with the default placement settings.
func View(t testing.TB, members ...ring.Member) *ring.View {
	t.Helper()
	return ViewOf(t, ring.DefaultSpec(), members...)
}

// ViewOf is like View, but uses the given placement settings.
func ViewOf(t testing.TB, spec ring.Spec, members ...ring.Member) *ring.View {
	t.Helper()
	var table ring.Members
	for _, m := range members {
		m.Epoch, m.Spec = cmp.Or(m.Epoch, table.NextEpoch()), spec.Hash()
		if _, err := table.Put(m); err != nil {
			t.Fatal(err)
		}
	}
	view, err := ring.NewView(spec, &table)
	if err != nil {
		t.Fatal(err)
	}
	return view
}

// Cluster is a fake cluster with a fixed view, in which all members are up.
type Cluster struct{ view *ring.View }

// Static returns a Cluster with the given view.
func Static(view *ring.View) Cluster { return Cluster{view} }

// View returns the placement.
func (c Cluster) View() *ring.View { return c.view }

// Up always returns true.
func (c Cluster) Up(string) bool { return true }

// Member returns the member with the given ID.
func (c Cluster) Member(id string) (ring.Member, bool) {
	i, ok := c.view.Find(id)
	if !ok {
		return ring.Member{}, false
	}
	return c.view.Member(i), true
}
