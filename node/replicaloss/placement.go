// Package replicaloss detects that partitions have lost all their replicas.
//
// Emptied replicas agree with each other, so anti-entropy finds nothing missing. Each node therefore
// remembers the disks that each region had when its replication was last complete. If all replicas of a
// partition in that placement are gone before replication is complete again, its modules may be lost.
//
// A node stores new modules as soon as it is active, which can be long before replication is complete in the
// whole region. Until then, an interim placement that includes the node is checked in the same way.
//
// A loss goes unreported if all nodes that keep placements (see perRegion) lose their disks too, or if a new node
// loses its disk before the first check after it became active.
package replicaloss

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// advance returns the placements that follow from a status, and whether they will hold until the membership changes.
// If accept is set, it discards the losses.
func advance(r *ringmodv1.StatusResponse, accept bool) (all []*ringmodv1.Placement, final bool) {
	all = sliceutil.Map(health.Placements(r), proto.CloneOf)
	for _, region := range r.GetRegions() {
		if !slices.ContainsFunc(all, func(p *ringmodv1.Placement) bool { return p.GetRegion() == region.GetRegion() }) {
			all = append(all, &ringmodv1.Placement{Region: region.GetRegion(), Origin: time.Now().UnixMilli()})
		}
	}
	final = true
	for _, p := range all {
		before := proto.CloneOf(p)
		for _, n := range p.GetNodes() {
			updateFate(n, r)
		}
		for _, n := range p.GetInterim().GetNodes() {
			learnDiskID(n, r)
			updateFate(n, r)
		}
		p.LostPartitions = max(lostPartitions(p), lostPartitions(p.GetInterim()))
		nodes, complete := currentNodes(r, p.GetRegion())
		lost := p.GetLostPartitions() > 0
		if !lost && complete || lost && accept {
			p.Nodes, p.Replicas, p.LostPartitions = nodes, r.GetView().GetSpec().GetReplicas(), 0
			keepDiskIDs(p, before)
			p.Interim = nil
		} else if !lost {
			recordNewNodes(p, nodes, r)
		}
		if !proto.Equal(p, before) {
			p.Generation++
		}
		final = final && complete && p.GetLostPartitions() == 0
	}
	return all, final
}

// recordNewNodes replaces p's interim placement if one of the region's nodes is active, but not yet in p.
func recordNewNodes(p *ringmodv1.Placement, nodes []*ringmodv1.PlacedNode, r *ringmodv1.StatusResponse) {
	active := sliceutil.Filter(nodes, func(n *ringmodv1.PlacedNode) bool {
		return ring.State(memberStatus(r, n.GetId()).GetMember().GetState()) == ring.Active
	})
	isNew := func(n *ringmodv1.PlacedNode) bool {
		return !slices.ContainsFunc(health.PlacedNodes(p), func(old *ringmodv1.PlacedNode) bool { return old.GetId() == n.GetId() })
	}
	if slices.ContainsFunc(active, isNew) {
		interim := &ringmodv1.Placement{Region: p.GetRegion(), Replicas: r.GetView().GetSpec().GetReplicas(), Nodes: active}
		keepDiskIDs(interim, p)
		p.Interim = interim
	}
}

// memberStatus returns the member with the given ID, or nil.
func memberStatus(r *ringmodv1.StatusResponse, id string) *ringmodv1.MemberStatus {
	for _, m := range r.GetMembers() {
		if m.GetMember().GetId() == id {
			return m
		}
	}
	return nil
}

// learnDiskID completes a node that was recorded before its first report, so that it is not taken for emptied.
func learnDiskID(n *ringmodv1.PlacedNode, r *ringmodv1.StatusResponse) {
	if n.GetDiskId() == 0 && !n.GetLost() {
		n.DiskId = memberStatus(r, n.GetId()).GetReport().GetDiskId()
	}
}

// updateFate records what has become of n's disk. It changes nothing while the node does not report.
func updateFate(n *ringmodv1.PlacedNode, r *ringmodv1.StatusResponse) {
	for _, m := range r.GetMembers() {
		if n.GetDiskId() != 0 && m.GetReport().GetDiskId() == n.GetDiskId() { // possibly under a new name
			n.Lost = false
			return
		}
	}
	node := memberStatus(r, n.GetId())
	switch state := ring.State(node.GetMember().GetState()); {
	case n.GetDrained():
	case state == ring.Left:
		n.Drained = true
	case state == ring.Forgotten:
		n.Lost = true
	case node.GetReport() != nil:
		n.Lost = node.GetReport().GetDiskId() != 0
	}
}

// keepDiskIDs completes p for the nodes that do not report their disks at present.
func keepDiskIDs(p, before *ringmodv1.Placement) {
	for _, n := range p.GetNodes() {
		for _, old := range health.PlacedNodes(before) {
			if old.GetId() == n.GetId() && n.GetDiskId() == 0 {
				n.DiskId, n.Drained = old.GetDiskId(), old.GetLost() // an accepted loss must not count again
			}
		}
	}
}

func lostPartitions(p *ringmodv1.Placement) uint32 {
	lost := sliceutil.Map(sliceutil.Filter(p.GetNodes(), (*ringmodv1.PlacedNode).GetLost), (*ringmodv1.PlacedNode).GetId)
	if len(lost) == 0 || len(lost) < min(len(p.GetNodes()), int(p.GetReplicas())) {
		return 0
	}
	spec, members := ring.DefaultSpec(), &ring.Members{}
	spec.Replicas = int(p.GetReplicas())
	for _, n := range p.GetNodes() {
		m := ring.Member{
			ID: n.GetId(), Region: p.GetRegion(), Zone: n.GetZone(), Weight: int(n.GetWeight()), Spec: spec.Hash(), State: ring.Active, Role: ring.Node,
			Boot: "1", Epoch: 1, Addr: "node:1", // required, but without effect on placement
		}
		if _, err := members.Put(m); err != nil {
			return ring.Partitions
		}
	}
	view, err := ring.NewView(spec, members)
	if err != nil {
		return ring.Partitions // none is known to have survived
	}
	_, count := view.Current().CountMissing(p.GetRegion(), func(m ring.Member) bool { return !slices.Contains(lost, m.ID) })
	return uint32(count)
}

// currentNodes returns the nodes of a region, and whether each has all modules of its partitions.
// It returns none if the region writes to an archive, because no module then depends on its disks.
func currentNodes(r *ringmodv1.StatusResponse, region string) (nodes []*ringmodv1.PlacedNode, complete bool) {
	complete = true
	for _, s := range r.GetMembers() {
		m, report := s.GetMember(), s.GetReport()
		state := ring.State(m.GetState())
		if ring.Role(m.GetRole()) != ring.Node || m.GetRegion() != region || state.IsTombstone() {
			continue
		}
		if archive := report.GetArchive(); archive != nil && !archive.GetReadOnly() {
			return nil, true
		}
		nodes = append(nodes, &ringmodv1.PlacedNode{Id: m.GetId(), Zone: m.GetZone(), Weight: m.GetWeight(), DiskId: report.GetDiskId()})
		complete = complete && state == ring.Active && report != nil && report.GetViewDigest() == r.GetView().GetViewDigest() &&
			!report.GetComparing() && report.GetPartitionsLacking() == 0
	}
	slices.SortFunc(nodes, func(a, b *ringmodv1.PlacedNode) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return nodes, complete
}
