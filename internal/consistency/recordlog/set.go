package recordlog

import (
	"cmp"
	"maps"
	"slices"
	"sort"

	"github.com/cespare/xxhash/v2"
)

const (
	maxPoints    = 1 << 18 // per database
	maxDatabases = 16
	buckets      = 256 // of a comparison between nodes
)

// timeline is a Pareto set of points: sizes and times both increase strictly.
type timeline []point

// date returns the time of the first tree that contains a record, and of the last one that does not.
func (t timeline) date(id int64) (since, notBefore Instant) {
	i := sort.Search(len(t), func(i int) bool { return t[i].size > id })
	if i < len(t) {
		since = t[i].time
	}
	if i > 0 {
		notBefore = t[i-1].time
	}
	return since, notBefore
}

// implies reports whether p adds nothing to t.
func (t timeline) implies(p point) bool {
	since, _ := t.date(p.size - 1)
	return since != 0 && since <= p.time
}

// with returns the Pareto set of t and more. It does not modify t.
func (t timeline) with(more []point) timeline {
	all := slices.Concat(t, more)
	settled := len(t) // new points are usually the latest, and leave all earlier ones in place
	for _, p := range more {
		settled = sort.Search(settled, func(i int) bool { return t[i].time >= p.time })
	}
	slices.SortFunc(all[settled:], func(a, b point) int { return cmp.Or(cmp.Compare(a.time, b.time), cmp.Compare(b.size, a.size)) })
	kept := all[:settled]
	for _, p := range all[settled:] {
		if len(kept) == 0 || p.size > kept[len(kept)-1].size {
			kept = append(kept, p)
		}
	}
	return kept
}

// thin reduces t to at most limit points. Starting with the oldest, it drops points that have a
// successor on the same UTC day, so a date moves by less than a day, and never earlier. The result
// depends on neither the clock nor the order of merges.
func (t timeline) thin(limit int) timeline {
	excess := len(t) - limit
	if excess <= 0 {
		return t
	}
	kept := make(timeline, 0, limit)
	for i, p := range t {
		if excess > 0 && i+1 < len(t) && t[i+1].time/day == p.time/day {
			excess--
			continue
		}
		kept = append(kept, p)
	}
	return kept[excess:]
}

// digest has the sum of the hashes of the statements in each bucket. A hash also selects the bucket.
type digest [buckets]uint64

func (d *digest) add(hash uint64)    { d[hash%buckets] += hash }
func (d *digest) remove(hash uint64) { d[hash%buckets] -= hash }

// summary returns one digest of all statements.
func (d *digest) summary() (sum uint64) {
	for _, bucket := range d {
		sum += bucket
	}
	return sum
}

func (o observation) hash() uint64 { return xxhash.Sum64(o.appendText(make([]byte, 0, 256))) }
func (s Sighting) hash() uint64    { return xxhash.Sum64(s.appendText(make([]byte, 0, 256))) }

// set is the observations of a node. Merging is commutative and idempotent.
type set struct {
	trees  map[string]timeline // by verifier key; replaced, never modified
	digest digest
}

func newSet() *set { return &set{trees: make(map[string]timeline)} }

// merge adds observations, and returns those that were new.
func (s *set) merge(all []observation) (added []observation) {
	byKey := make(map[string][]point)
	for _, o := range all {
		if !s.trees[o.key].implies(o.point) {
			byKey[o.key] = append(byKey[o.key], o.point)
		}
	}
	for key, points := range byKey {
		old, known := s.trees[key]
		if !known && len(s.trees) >= maxDatabases {
			continue
		}
		merged := old.with(points).thin(maxPoints)
		s.replace(key, merged)
		for _, p := range timeline(nil).with(points) {
			if merged.implies(p) {
				added = append(added, observation{p, key})
			}
		}
	}
	return added
}

// replace sets a timeline. It hashes only the points that differ.
func (s *set) replace(key string, t timeline) {
	old := s.trees[key]
	for s.trees[key] = t; len(old)+len(t) > 0; {
		switch {
		case len(old) > 0 && len(t) > 0 && old[0] == t[0]:
			old, t = old[1:], t[1:]
		case len(t) == 0, len(old) > 0 && old[0].time <= t[0].time:
			s.digest.remove(observation{old[0], key}.hash())
			old = old[1:]
		default:
			s.digest.add(observation{t[0], key}.hash())
			t = t[1:]
		}
	}
}

func (s *set) clone() *set { return &set{maps.Clone(s.trees), s.digest} }

func (s *set) len() (n int) {
	for _, t := range s.trees {
		n += len(t)
	}
	return n
}

// all yields the observations in order.
func (s *set) all(yield func(observation) bool) {
	for _, key := range slices.Sorted(maps.Keys(s.trees)) {
		for _, p := range s.trees[key] {
			if !yield(observation{p, key}) {
				return
			}
		}
	}
}

// observations returns the points that choose selects from each timeline.
func (s *set) observations(choose func(timeline) timeline) evidence {
	chosen := newSet()
	for key, t := range s.trees {
		chosen.trees[key] = choose(t)
	}
	return evidence{trees: slices.Collect(chosen.all)}
}
