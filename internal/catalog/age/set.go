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
	count     int        // of sightings
	oldest    []sighting // a prefix of the sightings in the order of their age; see trim

	// The digest of a bucket is the sum of the hashes of its statements.
	sightingSums [buckets]uint64
	treeSums     []uint64 // nil after a change of the trees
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
		s.trees[key], s.treeSums = merged, nil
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
		case each.time < known[i].time:
			s.remove(known[i])
		default:
			continue
		}
		s.insert(each)
		added.sightings = append(added.sightings, each)
	}
	s.trim(maxSightings)
	return added
}

func (s *set) insert(each sighting) {
	s.sightings[each.Version] = append(s.sightings[each.Version], each)
	s.count++
	h := xxhash.Sum64(each.appendText(nil))
	s.sightingSums[h%buckets] += h
	if i, _ := slices.BinarySearchFunc(s.oldest, each, sighting.compare); i < len(s.oldest) {
		s.oldest = slices.Insert(s.oldest[:len(s.oldest)-1], i, each)
	}
}

func (s *set) remove(each sighting) {
	s.sightings[each.Version] = slices.DeleteFunc(s.sightings[each.Version], func(k sighting) bool { return k == each })
	if len(s.sightings[each.Version]) == 0 {
		delete(s.sightings, each.Version)
	}
	s.count--
	h := xxhash.Sum64(each.appendText(nil))
	s.sightingSums[h%buckets] -= h
	switch i, ok := slices.BinarySearchFunc(s.oldest, each, sighting.compare); {
	case ok && i == 0:
		s.oldest = s.oldest[1:]
	case ok:
		s.oldest = slices.Delete(s.oldest, i, i+1)
	}
}

// trim drops the oldest sightings beyond limit. When it has to sort them, it remembers the next
// sixteenth, so that the cost per dropped sighting does not grow with the limit.
func (s *set) trim(limit int) {
	for s.count > limit {
		if len(s.oldest) == 0 {
			all := slices.Concat(slices.Collect(maps.Values(s.sightings))...)
			slices.SortFunc(all, sighting.compare)
			s.oldest = slices.Clone(all[:s.count-limit+limit/16])
		}
		s.remove(s.oldest[0])
	}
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

// hashTrees visits each observation with its hash, which also selects its bucket.
func (s *set) hashTrees(visit func(uint64, observation)) {
	var line []byte
	for key, t := range s.trees {
		for _, p := range t {
			line = observation{p, key}.appendText(line[:0])
			visit(xxhash.Sum64(line), observation{p, key})
		}
	}
}

// digests returns the digest of each bucket.
func (s *set) digests() []uint64 {
	if s.treeSums == nil {
		s.treeSums = make([]uint64, buckets)
		s.hashTrees(func(h uint64, _ observation) { s.treeSums[h%buckets] += h })
	}
	sums := slices.Clone(s.treeSums)
	for i, sum := range s.sightingSums {
		sums[i] += sum
	}
	return sums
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
	s.hashTrees(func(h uint64, o observation) {
		if wanted[h%buckets] {
			e.trees = append(e.trees, o)
		}
	})
	var line []byte
	for _, known := range s.sightings {
		for _, each := range known {
			if line = each.appendText(line[:0]); wanted[xxhash.Sum64(line)%buckets] {
				e.sightings = append(e.sightings, each)
			}
		}
	}
	return e, next % buckets
}
