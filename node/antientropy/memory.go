package antientropy

import (
	"math/bits"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

const (
	settledTTL        = 24 * time.Hour // how long a difference with nothing to copy is skipped, so that full nodes cause no traffic
	maxFailures       = 1 << 12
	minFailureBackoff = time.Minute
	maxFailureBackoff = 24 * time.Hour
	orphanGrace       = 24 * time.Hour
	verifiedTTL       = time.Hour
)

// memory is the state that a Comparer keeps between rounds.
type memory struct {
	started        time.Time // when Run started
	plan           *plan     // plan of the last round
	settled        map[pairKey]pair
	verified       map[pairKey]pair             // partitions whose files an heir has verified; pair.theirs is not set
	failed         map[uint64]failure           // failed pulls, by hash of the target
	unownedSince   map[ring.Partition]time.Time // when each non-empty partition was first seen to be unowned
	unannounced    []bool                       // by partition: its objects at the start may not have been announced; see reannounce
	restartedHeirs map[string]bool              // those that have not sent their digests since
	handed         map[documentKey]uint64       // by heir and document: hash of the content that the heir confirmed
}

type pairKey struct {
	peer      string
	partition ring.Partition
	heir      bool // the entry is for a handover to an heir, not a comparison with another replica
}

// pair holds a partition's local and peer sums from a comparison that found nothing to copy.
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
		unownedSince: map[ring.Partition]time.Time{}, handed: map[documentKey]uint64{}, restartedHeirs: map[string]bool{},
	}
}

// isSettled reports whether a recent comparison found nothing to copy, and both nodes have gained
// and lost the same objects since. Replicas differ permanently in unused objects, so without the
// second condition each new version would cost a comparison of its whole partition.
func (m *memory) isSettled(key pairKey, ours, theirs store.Sum) bool {
	p, ok := m.settled[key]
	return ok && difference(p.ours, p.theirs) == difference(ours, theirs) && time.Since(p.at) < settledTTL
}

func difference(a, b store.Sum) store.Sum {
	low, borrow := bits.Sub64(a.Low, b.Low, 0)
	high, _ := bits.Sub64(a.High, b.High, borrow)
	return store.Sum{Objects: a.Objects - b.Objects, Bytes: a.Bytes - b.Bytes, High: high, Low: low}
}

// prune deletes the entries of m.settled whose peer has left or whose partition this node has since
// gained or lost.
func (m *memory) prune() {
	for key := range m.settled {
		_, in := m.plan.view.Find(key.peer)
		if owned := m.plan.owned; !in || key.heir == owned[key.partition] {
			delete(m.settled, key)
		}
	}
}

func (m *memory) inBackoff(hash uint64) bool {
	f, ok := m.failed[hash]
	return ok && time.Now().Before(f.until)
}

// recordFailure extends an object's pull backoff. If m.failed is full, it is cleared first. That is
// harmless: the affected objects are retried early, but only once per round.
func (m *memory) recordFailure(hash uint64) {
	if len(m.failed) >= maxFailures {
		clear(m.failed)
	}
	f := m.failed[hash]
	f.until = time.Now().Add(work.Backoff{Min: minFailureBackoff, Max: maxFailureBackoff}.Delay(f.count))
	f.count++
	m.failed[hash] = f
}

// noteRestart makes up for announcements that a crash may have lost. The other nodes do not notice a quick restart.
func (c *Comparer) noteRestart(sums []store.Sum) {
	for _, sum := range sums {
		c.mem.unannounced = append(c.mem.unannounced, sum.Objects > 0)
	}
	c.restarted.Store(c.cfg.Regions == nil && slices.ContainsFunc(sums, func(s store.Sum) bool { return s.Objects > 0 }))
}

// noteUnannounced records whether reannounce has work left. The replicas cannot know of these objects, because they
// do not compare a partition with a node that does not own it.
func (r *round) noteUnannounced() {
	if len(r.plan.view.Members()) < 2 { // a node starts with a view in which it owns everything
		r.reannouncing.Store(false)
		return
	}
	for p, unannounced := range r.mem.unannounced {
		r.mem.unannounced[p] = unannounced && r.plan.unowned[p] && r.sums[p].Objects > 0
	}
	r.reannouncing.Store(!r.plan.leaving && slices.Contains(r.mem.unannounced, true))
}

// noteEmptied has the partitions announced again that a restarted heir has lost. Its partners may have lost them too.
func (r *round) noteEmptied(heir string, differing map[ring.Partition]store.Sum) {
	if !r.mem.restartedHeirs[heir] {
		return
	}
	delete(r.mem.restartedHeirs, heir)
	for p, theirs := range differing {
		r.mem.unannounced[p] = r.mem.unannounced[p] || theirs.Objects < r.sums[p].Objects
	}
	r.noteUnannounced()
}
