package presence

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// The cluster removes a node that stays down, although it may only be cut off. It would then keep serving purged files, and confirming
// its outdated settings to the gateways that reach it. The member table does not say who removed a node, so the registry keeps a
// record of each removal, which only the node's return or an operator settles.

// maxRemoved limits those records. Settled ones make room for others.
const maxRemoved = 256

// noticeRemovals compares the member table with the one of its previous call. It requires r.mu.
func (r *Registry) noticeRemovals() {
	present := make(map[string]bool)
	for _, m := range r.cfg.Membership.Members() {
		node := m.Entry
		if node.Role != ring.Node {
			continue
		}
		present[node.ID] = !node.State.IsTombstone()
		if known := r.removed[node.ID]; known != nil && node.Epoch > known.GetEpoch() && node.State != ring.Forgotten {
			r.settle(known)
		}
		if node.State != ring.Forgotten || !r.present[node.ID] {
			continue
		}
		r.mergeRemoval(&ringmodv1.RemovedMember{Id: node.ID, Node: node.ID, Epoch: node.Epoch})
		for _, g := range r.runs {
			if !g.record.GetStopped() && time.Since(g.seen) >= RareHeartbeat+GatewayDownAfter {
				r.mergeRemoval(&ringmodv1.RemovedMember{Id: g.record.GetId(), Node: node.ID, Epoch: node.Epoch})
			}
		}
		r.resync.Notify() // another node knows if it was an operator
	}
	r.present = present
}

// NoticeUnknown treats the nodes that a gateway knew, but that are not in the member table, as removed. The
// nodes that this one reaches may all have lost their disks, and with them any trace of the others.
func (r *Registry) NoticeUnknown(ids []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.noticeRemovals()
	for _, id := range ids[:min(len(ids), maxRemoved)] {
		if _, isListed := r.present[id]; !isListed && ring.CheckName("node id", id, 1, ring.MaxIDLen) == nil {
			r.mergeRemoval(&ringmodv1.RemovedMember{Id: id, Node: id}) // any entry has a later epoch
		}
	}
}

// settle requires r.mu.
func (r *Registry) settle(m *ringmodv1.RemovedMember) {
	m = proto.CloneOf(m)
	m.Settled = true
	r.mergeRemoval(m)
}

// mergeRemoval stores m unless a newer record is known. It requires r.mu.
func (r *Registry) mergeRemoval(m *ringmodv1.RemovedMember) {
	if !isNewerRemoval(m, r.removed[m.GetId()]) {
		return
	}
	r.removed[m.GetId()] = m
	if len(r.removed) > maxRemoved {
		isOpenNode := func(m *ringmodv1.RemovedMember) bool { return m.GetId() == m.GetNode() && !m.GetSettled() }
		leastNeeded := slices.MinFunc(slices.Collect(maps.Values(r.removed)), func(a, b *ringmodv1.RemovedMember) int {
			return cmp.Or(sliceutil.TrueFirst(!isOpenNode(a), !isOpenNode(b)), cmp.Compare(a.GetEpoch(), b.GetEpoch()), cmp.Compare(a.GetId(), b.GetId()))
		})
		delete(r.removed, leastNeeded.GetId())
	}
	r.dirty.Notify()
}

// forgetNode records that an operator has forgotten a node, given its entry in the member table.
func (r *Registry) forgetNode(node *ringmodv1.Member) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mergeRemoval(&ringmodv1.RemovedMember{Id: node.GetId(), Node: node.GetId(), Epoch: node.GetEpoch(), Settled: true})
}

// forgetRemoved is like forgetNode for a member without an entry. It reports whether the member has a record.
func (r *Registry) forgetRemoved(id string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	known := r.removed[id]
	if known != nil {
		r.settle(known)
	}
	return known != nil
}

// isNewerRemoval reports whether a replaces b, which is nil or a record of the same member.
func isNewerRemoval(a, b *ringmodv1.RemovedMember) bool {
	if b == nil || a.GetEpoch() != b.GetEpoch() {
		return b == nil || a.GetEpoch() > b.GetEpoch()
	}
	return a.GetSettled() && !b.GetSettled()
}

// RemovedMembers returns the members that may serve with outdated settings behind a network partition, sorted by ID: the nodes
// that the cluster has removed automatically, and the gateways that were silent then.
func RemovedMembers(r *ringmodv1.StatusResponse) []*ringmodv1.RemovedMember {
	newest := make(map[string]*ringmodv1.RemovedMember)
	for _, m := range r.GetMembers() {
		for _, removed := range m.GetReport().GetRemovedMembers() {
			if isNewerRemoval(removed, newest[removed.GetId()]) {
				newest[removed.GetId()] = removed
			}
		}
	}
	open := slices.DeleteFunc(slices.Collect(maps.Values(newest)), func(m *ringmodv1.RemovedMember) bool {
		node := newest[m.GetNode()]
		return m.GetSettled() || node.GetSettled() || node.GetEpoch() != m.GetEpoch()
	})
	slices.SortFunc(open, func(a, b *ringmodv1.RemovedMember) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return open
}
