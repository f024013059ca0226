package store

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"
	"unique"

	"github.com/ringmod/ringmod/internal/work"
)

// version is the unit of eviction: all objects of one module version, or one other object.
type version struct {
	name       string   // as returned by versionOf
	suffixes   []string // of its objects, after name
	class      Class
	score      float64
	used       time.Time // time of the last use or commit
	bytes      int64     // including overhead
	unarchived bool      // at least one of its objects is waiting to be archived
}

func (v *version) compare(w *version) int {
	if v.unarchived != w.unarchived {
		if w.unarchived {
			return -1
		}
		return 1
	}
	return cmp.Or(cmp.Compare(v.class, w.class), cmp.Compare(v.score, w.score))
}

// maxCandidates bounds the memory of an eviction pass. A larger excess takes several passes.
func (d *Disk) maxCandidates() int { return max(1<<15, int(d.Tables().Stats().Objects/32)) }

// coldest returns enough eviction candidates to free need bytes, if possible, least valuable first.
// It scans the whole index but keeps little more than the result in memory. blocked reports that
// there are unarchived versions and that evicting all others would not be enough.
func (d *Disk) coldest(ctx context.Context, need int64) (candidates []*version, blocked bool, err error) {
	most := d.maxCandidates()
	var warmest *version // of the candidates, once they suffice
	trim := func() {
		slices.SortFunc(candidates, (*version).compare)
		bytes := int64(0)
		for i, v := range candidates {
			if bytes += v.bytes; bytes >= need || i+1 == most {
				candidates, warmest = slices.Delete(candidates, i+1, len(candidates)), v
				return
			}
		}
	}
	limit, free, anyUnarchived := scanPage, int64(0), false
	retained := retainedTally{now: time.Now()}
	err = d.eachVersion(ctx, func(v *version) {
		anyUnarchived = anyUnarchived || v.unarchived
		evictable := d.isEvictable(v)
		retained.add(v)
		if !evictable {
			return
		}
		if !v.unarchived {
			free += v.bytes
		}
		if warmest != nil && v.compare(warmest) >= 0 {
			return
		}
		if candidates = append(candidates, v); len(candidates) > 2*limit {
			trim()
			limit = max(limit, len(candidates))
		}
	})
	if err != nil {
		return nil, false, err
	}
	d.retained.Store(retained.result(d.usedBytes() - need))
	trim()
	return candidates, anyUnarchived && free < need, nil
}

// eachVersion visits the versions in the index, one page at a time.
func (d *Disk) eachVersion(ctx context.Context, visit func(*version)) error {
	var last *version // not visited yet, because more of its objects may follow on the next page
	var pacer work.Pacer
	for page, err := range scan(ctx, d.index, bucketObjects, "", d.readVersion) {
		if err == nil && !d.budget.hasWaiter() {
			err = pacer.Pause(ctx)
		}
		if err != nil {
			return err
		}
		for _, v := range page {
			if last != nil && last.name == v.name {
				last.add(v)
				continue
			}
			if last != nil {
				visit(last)
			}
			last = v
		}
	}
	if last != nil {
		visit(last)
	}
	return nil
}

// Room returns how many more bytes the disk can store by evicting only Orphaned versions and Public
// ones unused for about a day. perObject is the overhead in bytes of each stored object.
func (d *Disk) Room(ctx context.Context) (bytes, perObject int64, err error) {
	capacity := d.budget.capacity()
	if capacity == math.MaxInt64 {
		return capacity, overhead, nil
	}
	idle, recent := int64(0), scoreAt(time.Now().Add(-halfLife))
	err = d.eachVersion(ctx, func(v *version) {
		if !d.isEvictable(v) { // it sets v.class and v.score
			return
		}
		idlePublic := v.class == Public && v.score < recent
		if v.class == Orphaned || idlePublic {
			idle += v.bytes
		}
	})
	taken, _ := d.budget.taken()
	_, hot := d.hot.Usage()
	// Staying below lowWatermark leaves space for the index to grow.
	return int64(lowWatermark*float64(capacity)) + idle - taken + hot, overhead, err
}

// readVersion decodes an index entry as a version with a single object.
func (d *Disk) readVersion(s *snapshot, name string, payload []byte) (*version, error) {
	e, err := decodeEntry(name, payload)
	unarchived := d.archive != nil && versionOf(name) != name && !s.isArchived(d.archive, &e)
	version := &version{name: versionOf(name), suffixes: []string{unique.Make(name[len(versionOf(name)):]).Value()}, bytes: charge(e.Size), unarchived: unarchived}
	u := s.savedUses(version.name).merge(usedAt(e.Stored))
	version.score, version.used = u.score, u.last
	return version, err
}

// add merges the version's next file, in the order of their names.
func (v *version) add(other *version) {
	v.suffixes = append(v.suffixes, other.suffixes...)
	v.bytes += other.bytes
	v.unarchived = v.unarchived || other.unarchived
	if other.suffixes[0] == "zip" { // the other files may have been added in the background, long after its last use
		v.score, v.used = other.score, other.used
		return
	}
	v.score = max(v.score, other.score)
	if other.used.After(v.used) {
		v.used = other.used
	}
}

// isEvictable reports whether v may be evicted. A version must stay if it is pinned (for example by
// a write), or if it may be the only copy. As a side effect, isEvictable sets v.class
// and adds the uses that are not yet in the index to v.score and v.used.
func (d *Disk) isEvictable(v *version) bool {
	unsaved, pinned := d.uses.get(v.name)
	// Cap the score, so that uses recorded while the clock was ahead do not protect v forever.
	u := useStats{v.used, v.score}.merge(unsaved)
	v.score, v.used = min(u.score, scoreAt(time.Now())+maxScore), u.last
	if d.ignoreFrequency {
		v.score = min(scoreAt(v.used), scoreAt(time.Now()))
	}
	v.class = Lasting
	if v.suffixes[0] != "" {
		v.class = d.class(v.name + v.suffixes[0])
	}
	mayBeOnlyCopy := (v.unarchived && v.class == Private) || (d.noSource && v.class != Orphaned)
	return !pinned && !mayBeOnlyCopy
}

// maxScore caps a version's current weighted use count at 2^maxScore, about a million.
const maxScore = 20
