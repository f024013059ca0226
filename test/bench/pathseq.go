package main

import "sync/atomic"

// pathSeq is a sequence of request paths that concurrent clients consume in order.
type pathSeq struct {
	paths []string
	once  bool         // end after the last path instead of repeating
	count atomic.Int64 // number of paths consumed

	script string // path of the wrk script for the sequence; empty until it is written
}

// newCycle returns a sequence that repeats paths forever. Its position carries over between runs,
// so a path is requested again only after all the others.
func newCycle(paths ...string) *pathSeq { return &pathSeq{paths: paths} }

// newSinglePass returns a sequence that yields each path once.
func newSinglePass(paths ...string) *pathSeq { return &pathSeq{paths: paths, once: true} }

// next returns the next path, or false at the end.
func (s *pathSeq) next() (path string, ok bool) {
	i := s.count.Add(1) - 1
	if s.once && i >= int64(len(s.paths)) {
		s.count.Add(-1)
		return "", false
	}
	return s.paths[i%int64(len(s.paths))], true
}

// nextIndex returns the index of the next path in a cycle.
func (s *pathSeq) nextIndex() int { return int(s.count.Load() % int64(len(s.paths))) }

// skip advances the sequence by n paths that an external client has requested.
func (s *pathSeq) skip(n int) { s.count.Add(int64(n)) }
