// Package ringtest builds cluster members and views for tests.
package ringtest

import (
	"cmp"
	"testing"

	"github.com/ringmod/ringmod/ring"
)

// Node returns an active node, whose address is its id.
func Node(id, region string) ring.Member {
	return ring.Member{ID: id, Boot: "b1", State: ring.Active, Role: ring.Node, Region: region, Weight: 1, Addr: id}
}

// View returns the placement of these members.
func View(t testing.TB, members ...ring.Member) *ring.View {
	t.Helper()
	return ViewOf(t, ring.DefaultSpec(), members...)
}

// ViewOf is View for a cluster that places in its own way.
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

// Cluster has a placement that does not change, and members that are all up.
type Cluster struct{ view *ring.View }

// Still returns the cluster of a view.
func Static(view *ring.View) Cluster { return Cluster{view} }

// View returns the placement.
func (c Cluster) View() *ring.View { return c.view }

// Up reports whether a member is up.
func (c Cluster) Up(string) bool { return true }

// Member returns the member of that id.
func (c Cluster) Member(id string) (ring.Member, bool) {
	i, ok := c.view.Find(id)
	if !ok {
		return ring.Member{}, false
	}
	return c.view.Member(i), true
}
