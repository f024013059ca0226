package daily

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sync"
)

// sampleSize is the number of files in a full sample. The standard error of its total is at most 1/√(sampleSize-2), or 2.2%.
const sampleSize = 2048

// file is the hash of a name, and the bytes that it takes in a store.
type file struct{ hash, size uint64 }

// rank is the same on every member, and tends to be low for a large file.
func (f file) rank() float64 { return (float64(f.hash) + 1) / (1 << 64) / float64(f.size) }

func compareFiles(a, b file) int {
	if c := cmp.Compare(a.rank(), b.rank()); c != 0 {
		return c
	}
	return cmp.Or(cmp.Compare(a.hash, b.hash), cmp.Compare(a.size, b.size))
}

// sample is a priority sample of a set of files: those with the lowest ranks, in order.
type sample []file

// newSample reuses the memory of files.
func newSample(files []file) sample {
	slices.SortFunc(files, compareFiles)
	files = slices.Compact(files)
	return files[:min(len(files), sampleSize)]
}

// union returns the sample of the union of two sets.
func (s sample) union(other sample) sample {
	merged := make(sample, 0, min(len(s)+len(other), sampleSize))
	for len(merged) < sampleSize && len(s)+len(other) > 0 {
		if len(s) == 0 || (len(other) > 0 && compareFiles(other[0], s[0]) < 0) {
			s, other = other, s
		}
		if len(merged) == 0 || merged[len(merged)-1] != s[0] {
			merged = append(merged, s[0])
		}
		s = s[1:]
	}
	return merged
}

// cutoff returns the rank below which the sample has every file of its set.
func (s sample) cutoff() float64 {
	if len(s) < sampleSize {
		return math.Inf(1)
	}
	return s[sampleSize-1].rank()
}

// repeatedBytes estimates the size of the files that are in at least two of the sets. It is exact unless a sample is full.
//
// Such a file is found in two samples if its rank is below the second highest cutoff of its sets, which gives the
// number of files for which it stands. A scan on one day therefore does not blur the result of the others.
func repeatedBytes(samples []sample) uint64 {
	byCutoff := slices.SortedStableFunc(slices.Values(samples), func(a, b sample) int { return cmp.Compare(b.cutoff(), a.cutoff()) })
	sets, total := map[file]int{}, 0.0
	for _, s := range byCutoff {
		for _, f := range s[:min(len(s), sampleSize-1)] {
			sets[f]++
			if sets[f] == 2 {
				total += max(float64(f.size), 1/s.cutoff())
			}
		}
	}
	return uint64(min(total, maxCount))
}

// sampler builds a sample in bounded memory. It is safe for concurrent use.
type sampler struct {
	mu     sync.RWMutex
	files  map[file]bool
	cutoff float64 // if not 0, a file with a higher rank cannot be in the sample
}

func (s *sampler) add(f file) {
	s.mu.RLock()
	skip := (s.cutoff > 0 && f.rank() > s.cutoff) || s.files[f]
	s.mu.RUnlock()
	if skip {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.files == nil {
		s.files = map[file]bool{}
	}
	if s.files[f] = true; len(s.files) < 2*sampleSize {
		return
	}
	ranks := make([]float64, 0, len(s.files))
	for f := range s.files {
		ranks = append(ranks, f.rank())
	}
	slices.Sort(ranks)
	s.cutoff = ranks[sampleSize-1]
	maps.DeleteFunc(s.files, func(f file, _ bool) bool { return f.rank() > s.cutoff })
}

// take returns the sample of the files since the previous call.
func (s *sampler) take() sample {
	s.mu.Lock()
	files := s.files
	s.files, s.cutoff = nil, 0
	s.mu.Unlock()
	return newSample(slices.Collect(maps.Keys(files)))
}
