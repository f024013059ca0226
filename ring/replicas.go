package ring

import "cmp"

// ReplicaSetting is a replication factor that an operator has set for the whole cluster. The zero
// value means that there is none.
//
// Placement does not read the setting directly. A node that adopts one includes its Count in the
// hash that it advertises in Member.Spec, which is all that [Spec.Agree] reads.
type ReplicaSetting struct {
	Count      int    `json:"count"`      // 1 to MaxReplicas
	Generation uint64 `json:"generation"` // one more than that of the setting it replaced
}

// Compare orders settings by precedence: the higher generation wins, then the higher count.
func (s ReplicaSetting) Compare(o ReplicaSetting) int {
	return cmp.Or(cmp.Compare(s.Generation, o.Generation), cmp.Compare(s.Count, o.Count))
}

// validAt reports whether s is valid in a member entry with the given epoch. Each new generation is
// published with a new epoch, so a valid Generation never exceeds epoch. This bound keeps a corrupt
// entry from causing Generation to overflow.
func (s ReplicaSetting) validAt(epoch uint64) bool {
	unset := s == ReplicaSetting{}
	validCount := s.Count >= 1 && s.Count <= MaxReplicas
	validGeneration := s.Generation >= 1 && s.Generation <= epoch
	return unset || (validCount && validGeneration)
}
