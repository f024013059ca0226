package purge

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// ErrFull is returned when a Set has no room for a tombstone.
var ErrFull = fmt.Errorf("too many purges: at most %d files or prefixes can be purged, and lifts take room beyond %d more for 30 days; "+
	"find purges that you no longer need with 'ringmod purge --list', and end them with 'ringmod purge --lift'", MaxTombstones, maxStored-MaxTombstones)

// Set is a set of tombstones. It is safe for concurrent use, and checks for purges take no lock.
type Set struct {
	rules   atomic.Pointer[rules]
	changed work.Broadcast

	mu      sync.Mutex // guards the fields below
	all     map[Name]*setEntry
	seq     uint64    // sequence number of the last tombstone added
	epoch   uint64    // highest epoch ever seen
	dropped Tombstone // newest expired tombstone that was evicted; older ones are accepted only in place of another
}

type setEntry struct {
	Tombstone

	seq uint64
}

// NewSet returns an empty Set.
func NewSet() *Set {
	s := &Set{all: make(map[Name]*setEntry)}
	s.rules.Store(&rules{})
	return s
}

// Merge adds the tombstones that are new or supersede existing ones, and returns them. It makes the
// purges in force permanent. If some do not fit, it also returns ErrFull.
func (s *Set) Merge(all ...Tombstone) (added []Tombstone, err error) {
	if len(all) == 0 {
		return nil, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	room := s.room()
	for _, t := range all {
		t = t.marked()
		old := s.all[t.Name]
		isOutdated := old != nil && !t.supersedes(old.Tombstone)
		wasEvicted := old == nil && t.hasExpired() && t.compare(s.dropped) <= 0
		if isOutdated || wasEvicted {
			continue
		}
		if !room.take(t, old) {
			err = ErrFull
			continue
		}
		s.seq++
		s.all[t.Name] = &setEntry{t, s.seq}
		s.epoch = max(s.epoch, t.Epoch)
		added = append(added, t)
	}
	if len(added) > 0 {
		s.shrink()
		s.publish()
	}
	return added, err
}

// room is the number of tombstones of each kind that can still be added to a Set.
type room struct{ permanent, unexpired int }

// room requires s.mu.
func (s *Set) room() room {
	r := room{MaxTombstones, maxStored}
	for _, k := range s.all {
		r.add(k.Tombstone, -1)
	}
	return r
}

// add adds n to the counts that t belongs to.
func (r *room) add(t Tombstone, n int) {
	if t.Permanent {
		r.permanent += n
	}
	if !t.hasExpired() {
		r.unexpired += n
	}
}

// take reserves room for t in place of old, which may be nil, and reports whether there was enough.
func (r *room) take(t Tombstone, old *setEntry) bool {
	left := *r
	left.add(t, -1)
	if old != nil {
		left.add(old.Tombstone, 1)
	}
	if left.permanent < 0 || left.unexpired < 0 {
		return false
	}
	*r = left
	return true
}

// shrink evicts the oldest expired tombstones beyond MaxTombstones. s.mu must be held.
func (s *Set) shrink() {
	excess := len(s.all) - MaxTombstones
	if excess <= 0 {
		return
	}
	var expired []Tombstone
	for _, k := range s.all {
		if k.hasExpired() {
			expired = append(expired, k.Tombstone)
		}
	}
	slices.SortFunc(expired, Tombstone.compare)
	for _, t := range expired[:min(excess, len(expired))] {
		delete(s.all, t.Name)
		if t.compare(s.dropped) > 0 {
			s.dropped = t
		}
	}
}

// Write adds a tombstone for each name, with an epoch above all known ones, and returns them. A
// lift without a reason keeps the reason of the purge.
func (s *Set) Write(names []Name, lifted bool, text string) ([]Tombstone, error) {
	return s.WriteFor("", names, lifted, text)
}

// WriteFor is like Write, but records the operator's name, which may be empty.
func (s *Set) WriteFor(operator string, names []Name, lifted bool, text string) ([]Tombstone, error) {
	all := make([]Tombstone, len(names))
	s.mu.Lock()
	epoch, room, fits := s.epoch+1, s.room(), true
	for i, n := range names {
		all[i] = Tombstone{Name: n, Epoch: epoch, Lifted: lifted, Permanent: !lifted, Text: CleanText(text), Made: time.Now(), Operator: clean(operator, maxOperator)}
		old := s.all[n]
		fits = fits && room.take(all[i], old)
		if old != nil && lifted && text == "" {
			all[i].Text = old.Text
		}
	}
	s.mu.Unlock()
	switch {
	case !fits:
		return nil, ErrFull
	case epoch > ring.MaxEpoch:
		return nil, errEpoch
	}
	_, err := s.Merge(all...)
	return all, err
}

// advanceEpoch raises the epoch to the time in milliseconds, so that the next tombstone also supersedes
// those that only a backup, a gateway or a stopped node has.
func (s *Set) advanceEpoch(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.epoch = max(s.epoch, uint64(max(0, now.UnixMilli())))
}

// publish rebuilds the lookup rules and closes the channel returned by Changed. s.mu must be held.
func (s *Set) publish() {
	var inForce []*Tombstone
	for _, k := range s.all {
		if k.Permanent {
			inForce = append(inForce, &k.Tombstone)
		}
	}
	s.rules.Store(newRules(inForce))
	s.changed.Notify()
}

// Changed returns a channel that is closed at the next change. To avoid missing a change, call it
// before reading the Set.
func (s *Set) Changed() <-chan struct{} { return s.changed.Wait() }

// Since returns the tombstones added after sequence number seq, sorted by epoch, and the current
// sequence number. Since(0) returns all tombstones.
func (s *Set) Since(seq uint64) (all []Tombstone, current uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, k := range s.all {
		if k.seq > seq {
			all = append(all, k.Tombstone)
		}
	}
	slices.SortFunc(all, Tombstone.compare)
	return all, s.seq
}

// WatchLifted runs the callback whenever a purge is lifted, until ctx is done. The caller can then
// catch up on objects that other nodes stored while this node was still rejecting them.
func (s *Set) WatchLifted(ctx context.Context, lifted func()) error {
	_, seq := s.Since(0)
	for {
		changed := s.Changed()
		var added []Tombstone
		if added, seq = s.Since(seq); slices.ContainsFunc(added, func(t Tombstone) bool { return t.Lifted }) {
			lifted()
		}
		if !work.Await(ctx, changed) {
			return nil
		}
	}
}

// News is like Since, but returns the tombstones in wire form.
func (s *Set) News(seq uint64) (all []*ringmodv1.Tombstone, current uint64) {
	since, current := s.Since(seq)
	return sliceutil.Map(since, Encode), current
}

// Get returns the tombstone for exactly n, even if it is lifted or has expired.
func (s *Set) Get(n Name) (Tombstone, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := s.all[n]; k != nil {
		return k.Tombstone, true
	}
	return Tombstone{}, false
}

// HasMarked reports whether s has made the stored tombstone t permanent, so that it must be saved again.
func (s *Set) HasMarked(t Tombstone) bool {
	current, _ := s.Get(t.Name)
	return current.Permanent && !t.Permanent
}

// Versions is the part of a Set that says which versions are or were purged.
type Versions interface {
	CheckVersion(m module.Version) error
	Ordered(m module.Version) time.Time
}

// Ordered returns the time of the last purge or lift that covers m's zip, or the zero time if there
// is none.
func (s *Set) Ordered(m module.Version) (last time.Time) {
	if s.Len() == 0 {
		return last
	}
	zip, err := target.ForVersion(m, target.Zip)
	if err != nil {
		return last
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	name := zip.String()
	consider := func(n Name) {
		if k := s.all[n]; k != nil && k.Made.After(last) {
			last = k.Made
		}
	}
	consider(Name{name, false})
	for i := range len(name) {
		consider(Name{name[:i+1], true})
	}
	return last
}

// Len returns the number of tombstones, including lifted and expired ones.
func (s *Set) Len() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.all)
}

// Digest returns an order-independent hash of the tombstones, for comparing sets. It ignores which
// are permanent, so that it equals the digest of a member that drops that mark.
func (s *Set) Digest() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	var sum uint64
	for _, k := range s.all {
		sum += k.hash()
	}
	return sum
}

// PermanentDigest is like Digest for only the permanent tombstones.
func (s *Set) PermanentDigest() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	var sum uint64
	for _, k := range s.all {
		if k.Permanent {
			sum += k.hash()
		}
	}
	return sum
}

// Matches reports whether s equals a set with the given Digest and PermanentDigest. The latter is
// nil for a member that has no permanent purges because of its release.
func (s *Set) Matches(digest uint64, permanent *uint64) bool {
	return s.Digest() == digest && (permanent == nil || s.PermanentDigest() == *permanent)
}

// hash returns a hash of t without Made, Operator and Permanent, which can differ between nodes.
func (t Tombstone) hash() uint64 {
	var flags byte
	if t.Prefix {
		flags |= 1
	}
	if t.Lifted {
		flags |= 2
	}
	b := binary.LittleEndian.AppendUint64([]byte{flags}, t.Epoch)
	b = append(append(b, t.Name.Name...), 0)
	return xxhash.Sum64(append(b, t.Text...))
}
