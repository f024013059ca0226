// Package peersync lists a member's peers and schedules the exchanges that keep state in sync with them.
//
// A feature keeps its own RPC and file format, and supplies only the exchange with one peer.
package peersync

import (
	"slices"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/ring"
)

// Nodes provides connections to nodes. *conns.Set implements it.
type Nodes interface {
	Conn(id string) (grpc.ClientConnInterface, error)
	Usable(id string) bool
}

// Cluster is a member's access to the other nodes.
type Cluster struct {
	Self, Region string
	View         func() *ring.View // may return nil
	// Changed returns a channel that is closed when the view changes or a member comes up.
	// If it is nil, [Cluster.Run] only polls.
	Changed func() <-chan struct{}
	Nodes   Nodes
	Seeded  bool // other nodes are expected, although none may be known yet
}

// Others returns the other nodes, including those that are down. Those of the member's region come first.
func (c Cluster) Others() []ring.Member {
	return Nearest(c.View(), c.Region, func(id string) bool { return id != c.Self })
}

// Usable returns the other nodes that can be called. Those of the member's region come first.
func (c Cluster) Usable() []ring.Member {
	return Nearest(c.View(), c.Region, func(id string) bool { return id != c.Self && c.Nodes.Usable(id) })
}

// UsableIDs returns the IDs of the nodes in [Cluster.Usable].
func (c Cluster) UsableIDs() []string { return IDs(c.Usable()) }

// Nearest returns the nodes that include accepts, starting with those of region.
func Nearest(view *ring.View, region string, include func(id string) bool) []ring.Member {
	nodes := make([]ring.Member, 0, len(view.Members()))
	for _, near := range []bool{true, false} {
		for _, m := range view.Members() {
			if (m.Region == region) == near && include(m.ID) {
				nodes = append(nodes, m)
			}
		}
	}
	return nodes
}

// LacksReplicas reports whether some partition has no replica that is up in some region.
func LacksReplicas(view *ring.View, up func(ring.Member) bool) bool {
	return sliceutil.Count(view.Members(), up) < len(view.Members()) && slices.ContainsFunc(view.Current().Regions(), func(region string) bool {
		_, lost := view.Current().CountMissing(region, up)
		return lost > 0
	})
}

// IDs returns the IDs of members.
func IDs(members []ring.Member) []string {
	return sliceutil.Map(members, func(m ring.Member) string { return m.ID })
}

// Tracker detects peers that may have missed updates. The zero value is ready for use.
type Tracker struct {
	boots map[string]string // by node ID
}

// Returned returns the nodes of up that were absent from the previous call or have restarted since.
func (t *Tracker) Returned(up []ring.Member) []ring.Member {
	previous := t.boots
	t.boots = make(map[string]string, len(up))
	return slices.DeleteFunc(slices.Clone(up), func(m ring.Member) bool {
		t.boots[m.ID] = m.Boot
		boot, known := previous[m.ID]
		return known && boot == m.Boot
	})
}
