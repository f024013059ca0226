package archiver

import (
	"maps"
	"slices"
)

// hashSet keeps most of its elements in a slice, which takes a third of the memory of a map.
type hashSet struct {
	sorted []uint64
	recent map[uint64]bool
}

func (s *hashSet) contains(hash uint64) bool {
	_, found := slices.BinarySearch(s.sorted, hash)
	return found || s.recent[hash]
}

func (s *hashSet) add(hash uint64) {
	if s.recent == nil {
		s.recent = make(map[uint64]bool)
	}
	if s.recent[hash] = true; len(s.recent) > len(s.sorted)/8 {
		s.compact()
	}
}

// compact moves all elements to the slice, and returns it.
func (s *hashSet) compact() []uint64 {
	s.sorted = slices.AppendSeq(s.sorted, maps.Keys(s.recent))
	slices.Sort(s.sorted)
	s.sorted, s.recent = slices.Compact(s.sorted), nil
	return s.sorted
}
