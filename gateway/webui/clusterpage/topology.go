package clusterpage

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/gateway/webui/chart"
	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	colors = 6 // classes color-0 to color-5 in cluster.css
	// minLabeledShare is the smallest segment of a ring that has room for its letter.
	minLabeledShare = 0.02
)

// topology is the nodes by region and zone, and their totals.
type topology struct {
	Regions             []region
	Nodes, Up           int
	DiskUsed, DiskLimit uint64
}

type region struct {
	Name     string
	Replicas int
	Up       int
	// Short and Lost count the partitions with some and with all replicas down.
	Short, Lost uint64
	Nodes       []node
	Zones       []zone
}

type zone struct {
	Name  string
	Nodes []node
}

type node struct {
	ID, Zone, Address, Version string

	State     state
	DownSince time.Time               // zero if the node is up or the time is unknown
	Report    *ringmodv1.MemberReport // nil if the node did not respond
	// Share is the fraction of the region's partitions that the node owns, and NextShare is the
	// fraction after rebalancing.
	Share, NextShare float64
	DiskUsed         uint64  // including clones
	Disk             float64 // fraction of the limit
	Rebalancing      bool
	Progress         float64 // of rebalancing

	// Letter and Color link the node's card to its segment of the ring. A number could be
	// mistaken for the one in the ID.
	Letter  string
	Color   int
	Segment chart.Segment
	Labeled bool
}

func percent(fraction float64) string { return chart.Ratio.Format(fraction) }

func isRemoved(m *ringmodv1.MemberStatus) bool {
	return ring.State(m.GetMember().GetState()).IsTombstone()
}

func isNode(m *ringmodv1.MemberStatus) bool {
	return m.GetMember().GetRole() == ringmodv1.Role_ROLE_NODE
}

func newTopology(status Status, view *ring.View) topology {
	var t topology
	byRegion := make(map[string][]node)
	for _, m := range status.Response.GetMembers() {
		if !isNode(m) || isRemoved(m) {
			continue
		}
		name := m.GetMember().GetRegion()
		n := newNode(m, status)
		byRegion[name] = append(byRegion[name], n)
		t.DiskUsed += n.DiskUsed
		t.DiskLimit += m.GetReport().GetDiskLimit()
	}
	for _, name := range slices.Sorted(maps.Keys(byRegion)) {
		r := newRegion(name, byRegion[name], view)
		for _, summary := range status.Response.GetRegions() {
			if summary.GetRegion() == name {
				r.Short, r.Lost = uint64(summary.GetPartitionsBelowReplicas()), uint64(summary.GetPartitionsUnavailable())
			}
		}
		t.Regions, t.Nodes, t.Up = append(t.Regions, r), t.Nodes+len(r.Nodes), t.Up+r.Up
	}
	return t
}

func newNode(m *ringmodv1.MemberStatus, status Status) node {
	e, r := m.GetMember(), m.GetReport()
	n := node{
		ID: e.GetId(), Zone: e.GetZone(), Address: e.GetGrpcAddress(), Version: cmp.Or(r.GetVersion(), m.GetVersion()),
		State: nodeState(m, status.Local), Report: r, DiskUsed: r.GetDiskUsed() + r.GetCloneBytes(),
	}
	if !m.GetUp() && m.GetSince() != nil {
		n.DownSince = status.Time.Add(-m.GetSince().AsDuration()).Round(time.Second)
	}
	if r.GetDiskLimit() > 0 {
		n.Disk = min(1, float64(n.DiskUsed)/float64(r.GetDiskLimit()))
	}
	if r != nil && r.MovedPerMille != nil {
		n.Rebalancing, n.Progress = true, min(1, float64(r.GetMovedPerMille())/1000)
	}
	return n
}

func stateDown() state    { return state{"down", "Down", "✕", "bad"} }
func stateActive() state  { return state{"active", "Active", "✓", "ok"} }
func stateUnknown() state { return state{"unknown", "Unknown", "?", "warn"} }

// nodeState returns the state that matters most. A local status cannot confirm that a node is up.
func nodeState(m *ringmodv1.MemberStatus, local bool) state {
	switch e := m.GetMember(); {
	case !m.GetUp():
		return stateDown()
	case m.GetReport() == nil && local:
		return stateUnknown()
	case m.GetReport() == nil:
		return state{"unresponsive", "Unresponsive", "?", "warn"}
	case e.GetState() == ringmodv1.MemberState_MEMBER_STATE_JOINING:
		return state{"joining", "Joining", "↑", "info"}
	case e.GetState() == ringmodv1.MemberState_MEMBER_STATE_LEAVING:
		return state{"leaving", "Leaving", "↓", "info"}
	case e.GetReadOnly() || m.GetReport().GetDiskReadOnly():
		return state{"read-only", "Read-only", "▲", "warn"}
	default:
		return stateActive()
	}
}

func newRegion(name string, nodes []node, view *ring.View) region {
	// Comparing lengths first puts node-2 before node-10.
	slices.SortFunc(nodes, func(a, b node) int {
		return cmp.Or(cmp.Compare(a.Zone, b.Zone), cmp.Compare(len(a.ID), len(b.ID)), cmp.Compare(a.ID, b.ID))
	})
	r := region{Name: name, Nodes: nodes, Replicas: view.Current().ReplicaCount(name)}
	current, next := ownership(view.Current(), name), ownership(view.Next(), name)
	shares := sliceutil.Map(nodes, func(n node) float64 { return current[n.ID] })
	severalZones := nodes[0].Zone != nodes[len(nodes)-1].Zone
	for i, segment := range chart.Donut(shares) {
		n := nodes[i]
		if i == 0 || n.Zone != nodes[i-1].Zone {
			r.Zones = append(r.Zones, zone{Name: n.Zone})
		}
		n.Share, n.NextShare, n.Segment, n.Labeled = shares[i], next[n.ID], segment, len(nodes) > 1 && shares[i] >= minLabeledShare
		n.Letter, n.Color = letter(i), i%colors
		if severalZones {
			n.Color = (len(r.Zones) - 1) % colors
		}
		if n.State != stateDown() {
			r.Up++
		}
		z := &r.Zones[len(r.Zones)-1]
		nodes[i], z.Nodes = n, append(z.Nodes, n)
	}
	return r
}

// letter returns A for 0, Z for 25 and AA for 26.
func letter(i int) string {
	if i < 26 {
		return string(rune('A' + i))
	}
	return letter(i/26-1) + letter(i%26)
}

// ownership returns the fraction of a region's partitions that each node owns.
func ownership(t *ring.Table, region string) map[string]float64 {
	shares := make(map[string]float64)
	for p := range ring.Partition(ring.Partitions) {
		if ranks := t.Ranks(region, p); len(ranks) > 0 {
			shares[t.Member(ranks[0]).ID]++
		}
	}
	for id := range shares {
		shares[id] /= ring.Partitions
	}
	return shares
}

type gateway struct {
	ID, Region, Version, Rules string

	Self   bool
	Edge   bool
	Age    *durationpb.Duration // of the last contact with a node; nil if unknown
	State  state
	Report *ringmodv1.GatewayReport // nil if there is none
}

// gateways returns the gateways that have reported, and the members that are gateways but have not.
func gateways(r *ringmodv1.StatusResponse, self string) []gateway {
	byID := make(map[string]gateway)
	for _, g := range presence.Gateways(r) {
		byID[g.GetId()] = gateway{
			ID: g.GetId(), Region: g.GetRegion(), Version: g.GetVersion(), Rules: health.RulesLabel(g), State: stateActive(), Report: g,
			Edge: g.GetDiskCache() != nil, Age: g.GetAge(),
		}
	}
	for _, g := range presence.DownGateways(r) {
		byID[g.GetId()] = gateway{ID: g.GetId(), Region: g.GetRegion(), State: stateDown(), Edge: g.GetDiskCache(), Age: g.GetAge()}
	}
	for _, m := range presence.Members(r) {
		e := m.GetMember()
		g, reported := byID[e.GetId()]
		if !reported && isNode(m) {
			continue
		}
		if !reported {
			g = gateway{ID: e.GetId(), Region: e.GetRegion(), Version: m.GetVersion(), State: stateActive()}
		}
		if !m.GetUp() {
			g.State = stateDown()
		}
		byID[g.ID] = g
		if isRemoved(m) {
			delete(byID, g.ID)
		}
	}
	var all []gateway
	for _, g := range byID {
		g.Self = g.ID == self
		all = append(all, g)
	}
	slices.SortFunc(all, func(a, b gateway) int { return cmp.Or(cmp.Compare(a.Region, b.Region), cmp.Compare(a.ID, b.ID)) })
	return all
}
