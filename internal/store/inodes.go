package store

import (
	"math"
)

// minFreeInodes is what a write and a git command need. With fewer, the file system counts as full.
const minFreeInodes = 32

// inodes describes the inodes of a file system. The zero value means that it has no such limit.
type inodes struct {
	total, free int64
	own         int64 // used by the store's objects; this omits directories
}

// newInodes ignores counts that cannot be real, as some network file systems report.
func newInodes(total, free uint64) inodes {
	if free > total || total > math.MaxInt64 {
		return inodes{}
	}
	return inodes{total: int64(total), free: int64(free)}
}

func (n inodes) areExhausted() bool { return n.total > 0 && n.free < minFreeInodes }

// lacksInodes reports whether inodes, and not bytes, keep s from taking more files. XFS and ZFS
// derive their free inodes from their free bytes, so a full disk has few of either.
func (s space) lacksInodes(writesFail bool) bool {
	const minFreeBytes = 1 << 20
	isShort := s.inodes.areExhausted() || (writesFail && s.inodes.areScarce())
	return isShort && s.free >= minFreeBytes
}

// areScarce reports whether the store uses most of the inodes that it can get.
func (n inodes) areScarce() bool { return n.total > 0 && n.free < n.own }

// areCrowded reports whether other files use nearly all inodes.
func (n inodes) areCrowded() bool { return n.free+n.own < n.total/crowdedDivisor }

// available returns how many bytes of objects fit into the inodes, if the store now has the given bytes. While most
// inodes are free, the average size of the objects says too little about that, and there is no limit.
func (n inodes) available(taken int64) int64 {
	if !n.areScarce() {
		return math.MaxInt64
	}
	return int64(float64(taken) * float64(n.own+n.free) / float64(n.own))
}
