package ring

import (
	"maps"
	"slices"
	"strings"
	"sync/atomic"
)

// Members is the member table, with one entry for each known ID. Merging is commutative,
// associative and idempotent, so processes that exchange tables converge regardless of order and
// repetition. The zero value is an empty table. It is not safe for concurrent use.
type Members struct {
	entries map[string]Member
	seq     uint64
	// built is the latest view of this table or a clone, whose unchanged parts NewView reuses. It is
	// nil until the table has an entry.
	built *atomic.Pointer[View]
}

// Put stores m if its ID is new or it takes precedence over the existing entry, and reports whether
// the table changed. The higher epoch wins, then the higher State, then an arbitrary but fixed
// order. If m fails Member.Check, Put returns that error and leaves the table unchanged.
//
// If a merge replaces a member's own entry, that member has been forgotten or shares its ID with
// another process. To rejoin, it rewrites its entry with NextEpoch.
func (t *Members) Put(m Member) (bool, error) {
	if err := m.Check(); err != nil {
		return false, err
	}
	return t.put(m), nil
}

func (t *Members) put(m Member) bool {
	t.seq = max(t.seq, m.Epoch)
	if old, ok := t.entries[m.ID]; ok && m.compare(old) <= 0 {
		return false
	}
	if t.entries == nil {
		t.entries, t.built = make(map[string]Member), new(atomic.Pointer[View])
	}
	t.entries[m.ID] = m
	return true
}

// Merge merges all entries of o into t and reports whether any entry changed.
func (t *Members) Merge(o *Members) bool {
	changed := false
	for _, m := range o.entries {
		changed = t.put(m) || changed
	}
	t.seq = max(t.seq, o.seq)
	return changed
}

// Observe raises the table's sequence number (see Seq) to at least epoch, which may for example
// have been saved before a restart. Epochs above MaxEpoch are ignored.
func (t *Members) Observe(epoch uint64) {
	if epoch <= MaxEpoch {
		t.seq = max(t.seq, epoch)
	}
}

// Drop removes id's entry if it is still Left or Forgotten with the given epoch, and reports
// whether it did. The sequence number does not decrease.
//
// The caller decides when such an entry is old enough to drop. If it is dropped too early, a stale
// entry on another process can resurrect the member.
func (t *Members) Drop(id string, epoch uint64) bool {
	m, ok := t.entries[id]
	if !ok || m.Epoch != epoch || !m.State.IsTombstone() {
		return false
	}
	delete(t.entries, id)
	return true
}

// Get returns the entry of id.
func (t *Members) Get(id string) (Member, bool) {
	m, ok := t.entries[id]
	return m, ok
}

// Len returns the number of entries, including Left and Forgotten ones.
func (t *Members) Len() int { return len(t.entries) }

// All returns a copy of all entries, including Left and Forgotten ones, sorted by ID.
func (t *Members) All() []Member {
	return slices.SortedFunc(maps.Values(t.entries), func(a, b Member) int {
		return strings.Compare(a.ID, b.ID)
	})
}

// Clone returns an independent copy, from which a View can be built without holding a lock.
func (t *Members) Clone() *Members {
	return &Members{entries: maps.Clone(t.entries), seq: t.seq, built: t.built}
}

// Seq returns the view sequence number, which is the highest epoch ever seen. It never decreases.
// If two processes have different views, the one with the lower number is probably behind.
func (t *Members) Seq() uint64 { return t.seq }

// NextEpoch returns the epoch for a new entry. It is higher than any epoch this table has seen.
func (t *Members) NextEpoch() uint64 { return t.seq + 1 }
