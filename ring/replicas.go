package ring

import "cmp"

// ReplicaSetting is a replication factor that an operator has set for the whole cluster. The zero
// value means that there is none.
//
// Placement does not read it. A node that adopts a setting puts its Count into Member.Spec, so
// that members which do not know about settings reach the same result in [Spec.Agree].
type ReplicaSetting struct {
	Count      int    `json:"count"`      // 1 to MaxReplicas
	Generation uint64 `json:"generation"` // one more than that of the setting it replaced
}

// Compare orders settings by precedence: the higher generation wins, then the higher count.
func (s ReplicaSetting) Compare(o ReplicaSetting) int {
	return cmp.Or(cmp.Compare(s.Generation, o.Generation), cmp.Compare(s.Count, o.Count))
}

// validAt reports whether an entry with this epoch can carry s. Each generation consumes an epoch,
// so the limits on epochs also keep a corrupt entry from exhausting the generations.
func (s ReplicaSetting) validAt(epoch uint64) bool {
	return s == ReplicaSetting{} || s.Count >= 1 && s.Count <= MaxReplicas && s.Generation >= 1 && s.Generation <= epoch
}
