package ring

import "slices"

// Agree returns s with the number of replicas that most nodes in the table advertise, or the
// higher number in a tie. Processes with the same table therefore agree, whatever their own
// configuration, and a node that advertises another number still owns its share. If s places
// nothing on any member, it is returned unchanged.
func (s Spec) Agree(table *Members) Spec {
	var nodes [MaxReplicas + 1]int // by their number of replicas
	for _, m := range table.entries {
		if s.Places(m) {
			n, _ := s.ReplicasOf(m.Spec)
			nodes[n]++
		}
	}
	if maxCount := slices.Max(nodes[:]); maxCount > 0 {
		for n, count := range nodes {
			if count == maxCount {
				s.Replicas = n
			}
		}
	}
	return s
}

// Places reports whether s places anything on m: a node that is in, and differs from s in
// its number of replicas at most.
func (s Spec) Places(m Member) bool {
	_, ok := s.ReplicasOf(m.Spec)
	return ok && m.Role == Node && !m.State.IsTombstone()
}

// ReplicasOf returns the number of replicas that a member with this Member.Spec advertises.
// ok: it places like s otherwise.
func (s Spec) ReplicasOf(hash uint32) (n int, ok bool) {
	for n := 1; n <= MaxReplicas; n++ {
		s.Replicas = n
		if s.Hash() == hash {
			return n, true
		}
	}
	return 0, false
}
