package main

import "sync/atomic"

// tour is paths that are asked for in turns.
type pathSeq struct {
	paths []string
	once  bool         // and not over and over
	count atomic.Int64 // how many were asked for

	script string // makes wrk follow it; "" = not written yet
}

// newTour returns a tour over and over. It goes on from run to run: a cache of
// fewer objects than there are paths has always dropped the next one by the time
// it comes.
func newCycle(paths ...string) *pathSeq { return &pathSeq{paths: paths} }

// newLap returns a tour that ends.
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

// start is the index of the next path of a tour over and over.
func (s *pathSeq) nextIndex() int { return int(s.count.Load() % int64(len(s.paths))) }

// skip counts paths that another client has asked for.
func (s *pathSeq) skip(n int) { s.count.Add(int64(n)) }
