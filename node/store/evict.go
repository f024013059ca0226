package store

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	lru "github.com/hashicorp/golang-lru/v2"
)

// Class is what an object is worth: those of a class are evicted only where none of
// a lower one is left.
type Class uint8

// The classes. What belongs to no module version, such as the records of a checksum
// database, is Lasting.
const (
	Orphaned Class = iota // it should be elsewhere by now
	Public
	Private // it may be had nowhere else
	Lasting // small, and the proof for all the rest
	numClasses
)

func (c Class) String() string {
	return [numClasses]string{"orphaned", "public", "private", "lasting"}[c]
}

// evictionCheck is how often the disk is looked at without any write: other programs may
// take what is our share.
const evictionInterval = 15 * time.Second

// evictBatch is how many versions are removed in one transaction, and how long their
// readers may have to wait for it.
const evictBatch = 64

// version is what is evicted at once.
type version struct {
	name       string // of versionOf
	objects    []Entry
	class      Class
	score      float64
	used       time.Time // last, or when it was stored
	bytes      int64     // charged
	unarchived bool      // the archive is still to get it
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

// evictions runs until ctx ends: it keeps the disk within its budget, and what was
// used in the index.
func (d *Disk) evictLoop(ctx context.Context) {
	check, flush := time.NewTicker(evictionInterval), time.NewTicker(useFlushInterval)
	defer check.Stop()
	defer flush.Stop()
	for ctx.Err() == nil {
		d.evict(ctx)
		select {
		case <-d.evictNow:
			continue
		case <-check.C:
			continue
		case <-d.flush:
		case <-flush.C:
		case <-ctx.Done():
			continue
		}
		d.saveUses(ctx)
	}
	d.saveUses(ctx)
}

func (d *Disk) saveUses(ctx context.Context) {
	if d.ReadOnly() != nil {
		return
	}
	if err := d.flushUses(); err != nil {
		d.logger.WarnContext(ctx, "failed to save access times", "err", d.checkWriteError(err))
	}
}

func (d *Disk) evict(ctx context.Context) {
	var pinned []string
	defer func() {
		for _, name := range pinned {
			d.uses.unpin(name)
		}
	}()
	for ctx.Err() == nil {
		need := d.budget.excess()
		if need == 0 {
			return
		}
		if d.hot.shed(need) > 0 { // which may be enough: a commit counts twice for a moment
			d.budget.evicted(true)
			continue
		}
		bytes, stuck, err := d.evictColdest(ctx, need)
		if ctx.Err() != nil || errors.Is(err, errAwaitingArchive) {
			return
		}
		for _, v := range stuck { // others go in their place
			pinned = append(pinned, v.name)
			d.uses.pin(v.name)
		}
		if bytes > 0 || len(stuck) == 0 {
			d.budget.evicted(bytes > 0)
		}
		if err != nil {
			d.logger.ErrorContext(ctx, "eviction failed", "err", d.checkWriteError(err))
		}
		if len(stuck) == 0 && (err != nil || bytes == 0) {
			return
		}
		d.logger.DebugContext(ctx, "evicted", "bytes", bytes)
	}
}

// evictColdest removes the versions that are worth least, need bytes of them if there are as many,
// but for those that are used meanwhile, and those that stay.
func (d *Disk) evictColdest(ctx context.Context, need int64) (bytes int64, stuck []*version, err error) {
	selectedAt := time.Now()
	candidates, blocked, err := d.coldest(ctx, need)
	await := blocked && d.awaitsArchive()
	if candidates = d.filterUnarchived(ctx, candidates, await); await && len(candidates) == 0 {
		return 0, nil, errAwaitingArchive
	}
	d.awaitingSince = time.Time{}
	for batch := range slices.Chunk(candidates, evictBatch) {
		batch = slices.DeleteFunc(batch, func(v *version) bool {
			used, pinned := d.uses.get(v.name)
			return pinned || used.last.After(selectedAt)
		})
		if stuck, err = d.evictVersions(ctx, batch); err != nil && len(stuck) == 0 {
			return bytes, nil, err
		}
		for _, v := range batch {
			if slices.Contains(stuck, v) {
				continue
			}
			bytes += v.bytes
			d.recordEviction(v)
			if v.unarchived && v.class != Orphaned {
				d.unarchived.Add(int64(len(v.objects)))
				d.lastUnarchived.Store(new(time.Now()))
			}
			d.evicted[v.class].objects.Add(int64(len(v.objects)))
			d.evicted[v.class].bytes.Add(v.bytes)
		}
		if err != nil {
			break
		}
	}
	return bytes, stuck, err
}

// evictVersions removes versions. Those stay of which a file cannot be removed though the disk is well: Windows has
// that while another program reads it.
func (d *Disk) evictVersions(ctx context.Context, batch []*version) (stuck []*version, err error) {
	var names []string
	for _, v := range batch {
		for _, e := range v.objects {
			names = append(names, e.Name)
		}
	}
	err = d.evictAll(ctx, names)
	if err == nil || ctx.Err() != nil || isDiskError(err) {
		return nil, err
	}
	if len(batch) == 1 {
		return batch, err
	}
	for one := range slices.Chunk(batch, 1) {
		more, failed := d.evictVersions(ctx, one)
		if failed != nil && len(more) == 0 {
			return nil, failed
		}
		stuck = append(stuck, more...)
	}
	return stuck, err
}

// evictAll removes files with all that is known of them. What is found missing from then on counts as evicted.
func (d *Disk) evictAll(ctx context.Context, names []string) error {
	release, err := d.lockAll(ctx, names)
	if err != nil {
		return err
	}
	defer release()
	for _, name := range names {
		d.recentlyEvicted.add(name)
	}
	err = d.removeLocked(names, bucketObjects, bucketUses, bucketChecks, bucketAudits, bucketArchived)
	if err != nil {
		for _, name := range names {
			d.recentlyEvicted.forget(name)
		}
	}
	return err
}

// archiveWait is how long writers wait for the archiver before unarchived public files are evicted.
// It is shorter than roomWait.
const archiveWait = 3 * time.Second

var errAwaitingArchive = errors.New("waiting for files to be archived")

// awaitsArchive asks for pending files to be archived, and reports whether eviction should wait for that.
func (d *Disk) awaitsArchive() bool {
	if d.archiving == nil || !d.archiving() {
		return false
	}
	if d.budget.shortfall() == 0 {
		d.awaitingSince = time.Time{}
		return true
	}
	if d.awaitingSince.IsZero() {
		d.awaitingSince = time.Now()
		time.AfterFunc(archiveWait, d.evictNow.Notify)
	}
	return time.Since(d.awaitingSince) < archiveWait
}

// withoutOwed removes unarchived versions from the candidates for eviction. Unless await is set, it
// keeps as many as waiting writers need.
func (d *Disk) filterUnarchived(ctx context.Context, candidates []*version, await bool) []*version {
	shortfall, objects := d.budget.shortfall(), 0
	if await {
		shortfall = 0
	}
	candidates = slices.DeleteFunc(candidates, func(v *version) bool {
		if !v.unarchived || shortfall <= 0 {
			return v.unarchived
		}
		shortfall -= v.bytes
		objects += len(v.objects)
		return false
	})
	if objects > 0 {
		d.logger.WarnContext(ctx, "evicting unarchived objects because the disk is full", "objects", objects)
	}
	return candidates
}

// coldest returns versions to evict, the one that is worth least first: need bytes of them, if there
// are as many. It reads the index, in pages, and remembers little more than it returns.
// blocked reports that there are unarchived versions, and that the others do not free enough.
func (d *Disk) coldest(ctx context.Context, need int64) (candidates []*version, blocked bool, err error) {
	trim := func() {
		slices.SortFunc(candidates, (*version).compare)
		bytes := int64(0)
		for i, v := range candidates {
			if bytes += v.bytes; bytes >= need {
				candidates = candidates[:i+1]
				return
			}
		}
	}
	limit, free, anyUnarchived := scanPage, int64(0), false
	err = d.eachVersion(ctx, func(v *version) {
		anyUnarchived = anyUnarchived || v.unarchived
		if !d.isEvictable(v) {
			return
		}
		if !v.unarchived {
			free += v.bytes
		}
		if candidates = append(candidates, v); len(candidates) > 2*limit {
			trim()
			limit = max(limit, len(candidates))
		}
	})
	if err != nil {
		return nil, false, err
	}
	trim()
	return candidates, anyUnarchived && free < need, nil
}

// eachVersion visits the versions in the index, one page at a time.
func (d *Disk) eachVersion(ctx context.Context, visit func(*version)) error {
	var last *version // more of it may be on the next page
	for page, err := range scan(ctx, d.index, bucketObjects, "", d.readVersion) {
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

// Room returns how many bytes the disk can take without evicting a private version or one that was
// stored or used within about a day. Each object also takes the overhead that is returned.
func (d *Disk) Room(ctx context.Context) (bytes, perObject int64, err error) {
	capacity := d.budget.capacity()
	if capacity == math.MaxInt64 {
		return capacity, overhead, nil
	}
	idle, recent := int64(0), scoreAt(time.Now().Add(-halfLife))
	err = d.eachVersion(ctx, func(v *version) {
		if d.isEvictable(v) && (v.class == Orphaned || v.class == Public && v.score < recent) {
			idle += v.bytes
		}
	})
	taken, _ := d.budget.taken()
	_, hot := d.hot.Usage()
	// Staying below lowMark leaves space for the index to grow.
	return int64(lowWatermark*float64(capacity)) + idle - taken + hot, overhead, err
}

// readVersion returns an object as a version for itself.
func (d *Disk) readVersion(s *snapshot, name string, payload []byte) (*version, error) {
	e, err := decodeEntry(name, payload)
	unarchived := false
	if d.archive != nil {
		s.all(bucketArchived)
		unarchived = versionOf(name) != name && !s.isArchived(d.archive, &e)
	}
	s.all(bucketUses)
	version := &version{name: versionOf(name), objects: []Entry{e}, bytes: charge(e.Size), unarchived: unarchived}
	u := s.savedUses(version.name).merge(usedAt(e.Stored))
	version.score, version.used = u.score, u.last
	return version, err
}

func (v *version) add(other *version) {
	v.objects = append(v.objects, other.objects...)
	v.bytes += other.bytes
	v.unarchived = v.unarchived || other.unarchived
	v.score = max(v.score, other.score)
	if other.used.After(v.used) {
		v.used = other.used
	}
}

// mayGo reports whether v is not being written, nor had nowhere else, and adds what only the memory knows of it.
func (d *Disk) isEvictable(v *version) bool {
	unsaved, pinned := d.uses.get(v.name)
	// A clock that was ahead for a while must not make anything last for ever.
	u := useStats{v.used, v.score}.merge(unsaved)
	v.score, v.used = min(u.score, scoreAt(time.Now())+maxScore), u.last
	if v.class = Lasting; v.name != v.objects[0].Name {
		v.class = d.class(v.objects[0].Name)
	}
	return !pinned && !(v.unarchived && v.class == Private)
}

// maxHeat is that of a million uses at this moment.
const maxScore = 20

type evictedCount struct{ objects, bytes atomic.Int64 }

// unusedTime is how long something evicted had not been used, and when that was.
type evictionRecord struct {
	at     time.Time
	unused time.Duration
}

// noteUnused remembers how long ago v, which is evicted, was of use. A copy that belongs
// elsewhere says nothing of the room that there is.
func (d *Disk) recordEviction(v *version) {
	if v.class != Orphaned {
		d.lastEviction.Store(&evictionRecord{time.Now(), max(0, time.Since(v.used))})
	}
}

const (
	evictedNameTTL  = 24 * time.Hour // what was evicted is remembered that long
	maxEvictedNames = 1 << 16        // that are remembered, the last ones
)

// evictedNames are what was evicted lately, by hash, so that it is not brought back at once.
type evictedNames struct{ *lru.Cache[uint64, time.Time] }

func newEvictedNames() evictedNames {
	c, _ := lru.New[uint64, time.Time](maxEvictedNames)
	return evictedNames{c}
}

func (n evictedNames) add(name string) { n.Add(xxhash.Sum64String(name), time.Now()) }

func (n evictedNames) forget(name string) { n.Remove(xxhash.Sum64String(name)) }

// Evicted returns when the object of that name was evicted, if that was lately and it
// was not stored since; else the zero time. A restart forgets.
func (d *Disk) Evicted(name string) time.Time {
	if at, ok := d.recentlyEvicted.Peek(xxhash.Sum64String(name)); ok && time.Since(at) < evictedNameTTL {
		return at
	}
	return time.Time{}
}
