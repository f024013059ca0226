package ring

import "slices"

// Agree returns s with Replicas set to the most common replica count among the nodes in table. The
// higher count wins a tie. All processes with the same table thus get the same count, whatever
// their own setting, and a node that advertises a different count still stores data. If no member
// satisfies [Spec.Places], Agree returns s unchanged.
func (s Spec) Agree(table *Members) Spec {
	var nodes [MaxReplicas + 1]int // node count, indexed by advertised number of replicas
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

// Places reports whether m takes part in placement under s: it is a node, has not left or been
// forgotten, and its spec equals s except possibly for Replicas.
func (s Spec) Places(m Member) bool {
	_, ok := s.ReplicasOf(m.Spec)
	return ok && m.Role == Node && !m.State.IsTombstone()
}

// ReplicasOf recovers a member's replica count from hash, the value of its Member.Spec field. ok is
// false if the member's spec differs from s in anything but Replicas.
func (s Spec) ReplicasOf(hash uint32) (n int, ok bool) {
	for n := 1; n <= MaxReplicas; n++ {
		s.Replicas = n
		if s.Hash() == hash {
			return n, true
		}
	}
	return 0, false
}
