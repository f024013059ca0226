package age

import (
	"cmp"
	"maps"
	"slices"
	"sort"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/mod/module"
)

const (
	maxPoints    = 1 << 18 // per database
	maxDatabases = 16
	maxSightings = 200_000
	buckets      = 256 // of a comparison between nodes
)

// timeline is a Pareto set of points: sizes and times both increase strictly.
type timeline []point

// date returns the time of the first tree that contains a record, and of the last one that does not.
func (t timeline) date(id int64) (since, notBefore instant) {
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
	slices.SortFunc(all, func(a, b point) int { return cmp.Or(cmp.Compare(a.time, b.time), cmp.Compare(b.size, a.size)) })
	kept := all[:0]
	for _, p := range all {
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

// set is the evidence of a node. Merging is commutative and idempotent.
type set struct {
	trees     map[string]timeline // by verifier key
	sightings map[module.Version][]sighting
	count     int      // of sightings
	sums      []uint64 // cached result of digests
}

func newSet() *set {
	return &set{trees: make(map[string]timeline), sightings: make(map[module.Version][]sighting)}
}

// merge adds e, and returns the part of it that was new.
func (s *set) merge(e evidence) (added evidence) {
	byKey := make(map[string][]point)
	for _, o := range e.trees {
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
		s.trees[key] = merged
		for _, p := range timeline(nil).with(points) {
			if merged.implies(p) {
				added.trees = append(added.trees, observation{p, key})
			}
		}
	}
	for _, each := range e.sightings {
		known := s.sightings[each.Version]
		switch i := slices.IndexFunc(known, func(k sighting) bool { return k.h1 == each.h1 }); {
		case i < 0:
			s.sightings[each.Version] = append(known, each)
			s.count++
		case each.time < known[i].time:
			known[i] = each
		default:
			continue
		}
		added.sightings = append(added.sightings, each)
	}
	if added.len() > 0 {
		s.sums = nil
	}
	s.trim(maxSightings)
	return added
}

// trim drops the oldest sightings beyond limit.
func (s *set) trim(limit int) {
	if s.count <= limit {
		return
	}
	all := slices.Concat(slices.Collect(maps.Values(s.sightings))...)
	slices.SortFunc(all, sighting.compare)
	for _, old := range all[:s.count-limit] {
		s.sightings[old.Version] = slices.DeleteFunc(s.sightings[old.Version], func(k sighting) bool { return k == old })
		if len(s.sightings[old.Version]) == 0 {
			delete(s.sightings, old.Version)
		}
	}
	s.count, s.sums = limit, nil
}

// firstSeen returns when c was first seen. Without a hash, it returns that time for the content
// that appeared last.
func (s *set) firstSeen(c content) (at instant) {
	for _, each := range s.sightings[c.Version] {
		if c.h1 == "" || c.h1 == each.h1 {
			at = max(at, each.time)
		}
	}
	return at
}

func (s *set) len() int {
	n := s.count
	for _, t := range s.trees {
		n += len(t)
	}
	return n
}

// observations returns the points that choose selects from each timeline.
func (s *set) observations(choose func(timeline) timeline) (e evidence) {
	for _, key := range slices.Sorted(maps.Keys(s.trees)) {
		for _, p := range choose(s.trees[key]) {
			e.trees = append(e.trees, observation{p, key})
		}
	}
	return e
}

func (s *set) all() evidence {
	e := s.observations(func(t timeline) timeline { return t })
	for _, each := range s.sightings {
		e.sightings = append(e.sightings, each...)
	}
	return e
}

// hashed calls a function with each statement and its hash, which also selects its bucket.
func (s *set) hashed(tree func(uint64, observation), zip func(uint64, sighting)) {
	var line []byte
	for key, t := range s.trees {
		for _, p := range t {
			line = observation{p, key}.appendText(line[:0])
			tree(xxhash.Sum64(line), observation{p, key})
		}
	}
	for _, known := range s.sightings {
		for _, each := range known {
			line = each.appendText(line[:0])
			zip(xxhash.Sum64(line), each)
		}
	}
}

// digests returns the digest of each bucket. The caller must not modify them.
func (s *set) digests() []uint64 {
	if s.sums == nil {
		s.sums = make([]uint64, buckets)
		s.hashed(func(h uint64, _ observation) { s.sums[h%buckets] += h }, func(h uint64, _ sighting) { s.sums[h%buckets] += h })
	}
	return s.sums
}

// differing returns about limit statements from the buckets whose digests differ from theirs,
// starting at first. It also returns the bucket at which to continue, or 0.
func (s *set) differing(theirs []uint64, first, limit int) (e evidence, next int) {
	ours := s.digests()
	if slices.Equal(ours[first:], theirs[first:]) {
		return e, 0
	}
	var wanted [buckets]bool
	room := max(1, limit/(s.len()/buckets+1))
	for next = first; next < buckets && room > 0; next++ {
		if wanted[next] = ours[next] != theirs[next]; wanted[next] {
			room--
		}
	}
	s.hashed(func(h uint64, o observation) {
		if wanted[h%buckets] {
			e.trees = append(e.trees, o)
		}
	}, func(h uint64, each sighting) {
		if wanted[h%buckets] {
			e.sightings = append(e.sightings, each)
		}
	})
	return e, next % buckets
}
