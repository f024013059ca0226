package store

import (
	"cmp"
	"context"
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
	keep       keepRow
	lastCopy   bool // it may not be available elsewhere
}

func (v *version) compare(w *version) int {
	if v.unarchived != w.unarchived {
		if w.unarchived {
			return -1
		}
		return 1
	}
	return cmp.Or(cmp.Compare(v.class, w.class), cmp.Compare(v.rank(), w.rank()))
}

// ziplessBonus makes a version without a zip count as 16 times as much used. Evicting it frees little, although the go
// command needs it for module graphs and retractions, and a gateway reports its uses only once a minute.
const ziplessBonus = 4

// rank orders the versions of one class.
func (v *version) rank() float64 {
	if slices.Contains(v.suffixes, "zip") {
		return v.score
	}
	return v.score + ziplessBonus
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
	evictableBytes, anyLastCopy := int64(0), false
	retained := retainedTally{now: time.Now()}
	err = d.eachVersion(ctx, func(v *version) {
		anyUnarchived = anyUnarchived || v.unarchived
		evictable := d.isEvictable(v)
		retained.add(v)
		anyLastCopy = anyLastCopy || v.lastCopy
		if !evictable {
			return
		}
		evictableBytes += v.bytes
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
	unevictable := int64(0)
	if anyLastCopy {
		_, hot := d.hot.Usage()
		unevictable = d.usedBytes() - hot - evictableBytes
	}
	d.unevictable.Store(unevictable)
	trim()
	return candidates, anyUnarchived && free < need, nil
}

// eachVersion visits the versions in the index, one page at a time.
func (d *Disk) eachVersion(ctx context.Context, visit func(*version)) error {
	var last *version // not visited yet, because more of its objects may follow on the next page
	var pacer work.Pacer
	read, err := d.versionReader()
	if err != nil {
		return err
	}
	for page, err := range scan(ctx, d.index, bucketObjects, "", read) {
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

// versionReader returns the decoder for a pass over the versions.
func (d *Disk) versionReader() (read rowDecoder[*version], err error) {
	var hasRows, hasKept bool
	err = d.index.view(func(s *snapshot) error {
		hasRows, hasKept = !s.isEmpty(bucketKeeps), !s.isEmpty(bucketKeepSums)
		return nil
	})
	var previous string
	return func(s *snapshot, name string, payload []byte) (*version, error) {
		v, err := d.readVersion(s, name, payload)
		switch {
		case err != nil:
		case v.suffixes[0] == "":
			// A node cannot tell which checksum records and tiles its kept versions need. An archive has them.
			v.lastCopy = hasKept && d.archive == nil
		case hasRows && v.name != previous: // version.add uses the row of the first file
			v.keep, previous = s.keepRow(v.name), v.name
		}
		return v, err
	}, err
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
// a write), or if it may be the only copy. As a side effect, isEvictable sets v.class and v.lastCopy,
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
	if v.keep.state == handedOver && v.keep.accountsFor(fileSetOf(v.suffixes...)) {
		v.class = Orphaned
	}
	v.lastCopy = v.lastCopy || d.isLastCopy(v)
	return !pinned && !v.lastCopy
}

func (d *Disk) isLastCopy(v *version) bool {
	if d.isInArchive(v) {
		return false
	}
	unarchivedPrivate := v.unarchived && v.class == Private
	return v.keep.state == kept || unarchivedPrivate || (d.noSource && v.class != Orphaned)
}

// isInArchive reports whether there is an archive, and v is not waiting for it.
func (d *Disk) isInArchive(v *version) bool { return d.archive != nil && !v.unarchived }

// isFullOfLastCopies reports whether eviction cannot make room for new objects, because too many may not be available elsewhere.
func (d *Disk) isFullOfLastCopies() bool {
	unevictable := min(d.unevictable.Load(), d.usedBytes())
	return unevictable > 0 && float64(unevictable) > highWatermark*float64(d.budget.capacity())
}

// maxScore caps a version's current weighted use count at 2^maxScore, about a million.
const maxScore = 20
