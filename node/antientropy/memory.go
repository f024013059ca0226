package antientropy

import (
	"time"

	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/ring"
)

const (
	settledTTL        = 24 * time.Hour
	maxFailures       = 1 << 12
	minFailureBackoff = time.Minute
	maxFailureBackoff = 24 * time.Hour
	orphanGrace       = 24 * time.Hour
	verifiedTTL       = time.Hour
)

// memory is what a Comparer knows from one round to the next.
type memory struct {
	started      time.Time // when Run did
	plan         *plan     // of the last round
	settled      map[pairKey]pair
	verified     map[pairKey]pair             // partitions whose files an heir has checked; theirs is unused
	failed       map[uint64]failure           // by hash of the target
	unownedSince map[ring.Partition]time.Time // since when a partition with objects is not ours
	handed       map[documentKey]uint64       // hash of the content that the heir confirmed
}

type pairKey struct {
	peer      string
	partition ring.Partition
	heir      bool // that has all of what is here, and not a partner that has nothing more
}

// pair are the sums of two nodes whose difference is settled.
type pair struct {
	ours, theirs store.Sum
	at           time.Time
}

type failure struct {
	count int
	until time.Time
}

func newMemory() memory {
	return memory{
		settled: map[pairKey]pair{}, verified: map[pairKey]pair{}, failed: map[uint64]failure{},
		unownedSince: map[ring.Partition]time.Time{}, handed: map[documentKey]uint64{},
	}
}

// isSettled reports whether a difference needs no other look.
func (m *memory) isSettled(key pairKey, ours, theirs store.Sum) bool {
	p, ok := m.settled[key]
	return ok && p.ours == ours && p.theirs == theirs && time.Since(p.at) < settledTTL
}

// prune forgets pairs that are not of the plan.
func (m *memory) prune() {
	for key := range m.settled {
		_, in := m.plan.view.Find(key.peer)
		if owned := m.plan.owned; !in || key.heir == owned[key.partition] {
			delete(m.settled, key)
		}
	}
}

// hasFailed reports whether an object is not to be tried again yet.
func (m *memory) inBackoff(hash uint64) bool {
	f, ok := m.failed[hash]
	return ok && time.Now().Before(f.until)
}

// fail notes a failure. With too many of them, all are forgotten: then they are tried
// again too soon, which the period of rounds bounds.
func (m *memory) recordFailure(hash uint64) {
	if len(m.failed) >= maxFailures {
		clear(m.failed)
	}
	f := m.failed[hash]
	f.until = time.Now().Add(work.Backoff{Min: minFailureBackoff, Max: maxFailureBackoff}.Delay(f.count))
	f.count++
	m.failed[hash] = f
}
