package changeadmin

import (
	"context"
	"fmt"

	"github.com/ringmod/ringmod/internal/controlplane/changelog"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func (s *Service) entryOf(id string) ring.Member {
	for _, m := range s.Membership.Members() {
		if m.Entry.ID == id {
			return m.Entry
		}
	}
	return ring.Member{ID: id}
}

func ofMember(kind string, m ring.Member) *change {
	c := &change{Kind: kind, Subject: m.ID}
	if m.Boot != "" {
		c.Event = hash(m.ID, m.Boot)
		if kind == changelog.Forget { // one process can be forgotten repeatedly
			c.Event += m.Epoch
		}
		c.Detail = m.Role.String() + " in region " + m.Region
	}
	return c
}

func (s *Service) forget(req *ringmodv1.SetStateRequest) func(*ringmodv1.SetStateResponse) *change {
	before := s.entryOf(req.GetMemberId())
	return func(*ringmodv1.SetStateResponse) *change {
		if before.Role == ring.Node && before.State.IsTombstone() {
			return nil
		}
		return ofMember(changelog.Forget, before)
	}
}

func (s *Service) replicas(req *ringmodv1.ReplicasRequest) func(*ringmodv1.ReplicasResponse) *change {
	before := s.Membership.Entry().Replicas.Count
	if view := s.Membership.View(); before == 0 && view != nil {
		before = view.Spec().Replicas
	}
	return func(*ringmodv1.ReplicasResponse) *change {
		if req.Replicas == nil || int(req.GetReplicas()) == before {
			return nil
		}
		return &change{Kind: changelog.Replicas, Subject: "cluster", Detail: fmt.Sprintf("from %d to %d", before, req.GetReplicas())}
	}
}

// drain records a drain at its first progress report, unless the command only resumes watching.
func (s *Service) drain(ctx context.Context) func(message any) {
	var pending *change
	return func(message any) {
		if req, ok := message.(*ringmodv1.DrainRequest); ok {
			if m := s.entryOf(req.GetNodeId()); isStaying(m.State) && !identity.IsRelayed(ctx) {
				pending = ofMember(changelog.Drain, m)
			}
		} else if pending != nil {
			s.record(ctx, pending)
			pending = nil
		}
	}
}

func isStaying(state ring.State) bool { return state == ring.Joining || state == ring.Active }

// WatchMembers records joins, lost disks, automatic removals, and changes that no command has recorded, until ctx ends.
// newDisk is set if this node has not run before.
func (s *Service) WatchMembers(ctx context.Context, newDisk bool) error {
	var nodes map[string]ring.Member
	if newDisk { // the others record only the changes of nodes that they know
		c := ofMember(changelog.Join, s.Membership.Entry())
		c.Inferred = true
		s.Node.Record(ctx, c)
	}
	for ctx.Err() == nil {
		changed := s.Membership.Changed()
		var seen []*change
		if nodes, seen = s.compareNodes(nodes); !s.isWitness() {
			seen = nil
		}
		for _, c := range s.Node.Changes().Unknown(seen) {
			if c.GetKind() == changelog.LostDisk && s.followsDrain(ctx, c) {
				continue
			}
			c.Inferred = true
			s.Node.Record(ctx, c)
		}
		work.Await(ctx, changed)
	}
	return nil
}

// followsDrain reports whether the last change of c's node, apart from its new run, is a drain.
// The member table no longer shows that if this node was down or unreachable at the time.
func (s *Service) followsDrain(ctx context.Context, c *change) bool {
	s.Node.CatchUp(ctx)
	isEarlier := func(other *change) bool {
		return other.GetSubject() == c.GetSubject() && other.GetEvent() != c.GetEvent()
	}
	earlier := s.Node.Changes().Select(isEarlier, changelog.Join, changelog.LostDisk, changelog.Drain, changelog.Forget)
	return len(earlier) > 0 && earlier[0].GetKind() == changelog.Drain
}

// compareNodes returns the entries of the other nodes, and how they differ from its previous result.
func (s *Service) compareNodes(previous map[string]ring.Member) (nodes map[string]ring.Member, seen []*change) {
	nodes = map[string]ring.Member{}
	for _, m := range s.Membership.Members() {
		now := m.Entry
		if now.Role != ring.Node || now.ID == s.Peers.Self {
			continue
		}
		before, known := previous[now.ID]
		if known && now.State == ring.Joining && before.State != ring.Joining { // every restart passes through that state
			now = before
		}
		nodes[now.ID] = now
		if c := transition(before, now); known && c != nil {
			seen = append(seen, c)
		}
	}
	return nodes, seen
}

// isWitness reports whether this is one of the two running nodes with the lowest IDs, which record the changes of others.
func (s *Service) isWitness() bool {
	return sliceutil.Count(s.Peers.UsableIDs(), func(other string) bool { return other < s.Peers.Self }) < 2
}

// transition returns the change that leads from one entry of a node to the next, or nil.
func transition(before, after ring.Member) *change {
	hasNewDisk := after.Boot != before.Boot && after.Has(ring.NewDisk)
	hadData := before.State == ring.Active || before.State == ring.Forgotten
	switch {
	case after.State == ring.Active && hasNewDisk && hadData:
		return ofMember(changelog.LostDisk, after)
	case after.State == ring.Active && before.State.IsTombstone():
		c := ofMember(changelog.Join, after)
		if before.Boot == after.Boot { // the process has joined before
			c.Event += after.Epoch
		}
		return c
	case isStaying(before.State) && (after.State == ring.Leaving || after.State == ring.Left):
		return ofMember(changelog.Drain, after)
	case after.State == ring.Forgotten && !before.State.IsTombstone():
		return ofMember(changelog.Forget, before)
	}
	return nil
}
