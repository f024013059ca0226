package purge

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// ErrFull is returned when MaxTombstones are in force.
var ErrFull = errors.New("too many purges; each is kept for 30 days: purge a common prefix instead")

// Set is what has been purged. Its methods may be called concurrently; those that look
// something up take no lock.
type Set struct {
	rules   atomic.Pointer[rules]
	changed work.Broadcast

	mu      sync.Mutex // guards what follows
	all     map[Name]*setEntry
	seq     uint64    // of what was learnt last
	epoch   uint64    // the highest ever seen
	dropped Tombstone // the latest that had to make room
}

// known is a tombstone and when it was learnt.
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

// Merge adds the tombstones that win over what is known, and returns them. The error is
// ErrFull.
func (s *Set) Merge(all ...Tombstone) (added []Tombstone, err error) {
	if len(all) == 0 {
		return nil, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	room := s.room()
	for _, t := range all {
		old, expired := s.all[t.Name], t.hasExpired()
		switch {
		case old != nil && !t.supersedes(old.Tombstone), expired && t.compare(s.dropped) <= 0:
			continue
		case !expired && (old == nil || old.hasExpired()):
			if room--; room < 0 {
				err = ErrFull
				continue
			}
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

// room returns how many more tombstones can be in force. s.mu is held.
func (s *Set) room() int {
	room := MaxTombstones
	for _, k := range s.all {
		if !k.hasExpired() {
			room--
		}
	}
	return room
}

// shrink drops the oldest tombstones that have ended while there are too many. s.mu is held.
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
	for _, t := range expired[:excess] {
		delete(s.all, t.Name)
		s.dropped = t
	}
}

// Write adds tombstones for names, with an epoch above all others, and returns them. What is
// lifted without a reason keeps the one that it was purged for.
func (s *Set) Write(names []Name, lifted bool, text string) ([]Tombstone, error) {
	return s.WriteFor("", names, lifted, text)
}

// WriteFor is Write by order of the operator with this name, "" where that is not known.
func (s *Set) WriteFor(operator string, names []Name, lifted bool, text string) ([]Tombstone, error) {
	all := make([]Tombstone, len(names))
	s.mu.Lock()
	epoch, room := s.epoch+1, s.room()
	for i, n := range names {
		all[i] = Tombstone{Name: n, Epoch: epoch, Lifted: lifted, Text: CleanText(text), Made: time.Now(), Operator: clean(operator, maxOperator)}
		old := s.all[n]
		if old == nil || old.hasExpired() {
			room--
		}
		if old != nil && lifted && text == "" {
			all[i].Text = old.Text
		}
	}
	s.mu.Unlock()
	switch {
	case room < 0:
		return nil, ErrFull
	case epoch > ring.MaxEpoch:
		return nil, errEpoch
	}
	_, err := s.Merge(all...)
	return all, err
}

// expire ends the purges that have been in force for long enough.
func (s *Set) expire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rules.Load().anyExpired() {
		s.publish()
	}
}

// publish makes changes visible. s.mu is held.
func (s *Set) publish() {
	var inForce []*Tombstone
	for _, k := range s.all {
		if !k.hasExpired() {
			inForce = append(inForce, &k.Tombstone)
		}
	}
	s.rules.Store(newRules(inForce))
	s.changed.Notify()
}

// Changed returns a channel that is closed when something is learnt. To miss nothing,
// call it before you look.
func (s *Set) Changed() <-chan struct{} { return s.changed.Wait() }

// Since returns what was learnt after a call that has returned seq, by epoch; all of it
// where seq is 0.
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

// WatchLifted calls back after each purge that is learnt to be lifted, until ctx is done: others may have stored
// meanwhile what was still refused here.
func (s *Set) WatchLifted(ctx context.Context, lifted func()) error {
	_, seq := s.Since(0)
	for {
		changed := s.Changed()
		var added []Tombstone
		if added, seq = s.Since(seq); slices.ContainsFunc(added, func(t Tombstone) bool { return t.Lifted }) {
			lifted()
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
}

// News is Since as members tell it to each other.
func (s *Set) News(seq uint64) (all []*ringmodv1.Tombstone, current uint64) {
	since, current := s.Since(seq)
	for _, t := range since {
		all = append(all, Encode(t))
	}
	return all, current
}

// Get returns the tombstone of a name.
func (s *Set) Get(n Name) (Tombstone, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := s.all[n]; k != nil {
		return k.Tombstone, true
	}
	return Tombstone{}, false
}

// Ordered returns when an operator has purged a version, or lifted that, the last time; zero: never, as far as is known.
func (s *Set) Ordered(m module.Version) (last time.Time) {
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
	for i, c := range name {
		if c == '/' {
			consider(Name{name[:i+1], true})
		}
	}
	return last
}

// Len returns how many tombstones there are, those included that were lifted or have ended.
func (s *Set) Len() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.all)
}

// Digest is the same for sets that know the same, but for chance.
func (s *Set) Digest() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	var sum uint64
	for _, k := range s.all {
		sum += k.hash()
	}
	return sum
}

// hash covers what is merged.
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
