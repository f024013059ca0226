package store

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/ringmod/ringmod/internal/store/table"
)

// Usage describes a store's size and health.
type Usage struct {
	Objects     int64 // number of indexed objects
	Bytes       int64 // total size of indexed objects
	Free        int64 // free bytes on the file system; 0 if unknown
	Quarantined int64 // number of quarantined files
	Limit       int64 // current limit in bytes; 0 if no limit is set or the disk is dead
	Configured  int64 // limit in bytes if no other files used the file system; 0 if unlimited or unknown
	Taken       int64 // bytes that count against Limit, including the index and reservations
	Reserved    int64 // bytes reserved for writes in progress
	Evicted     [numClasses]Eviction
	LastEvicted time.Time     // time of the last eviction, not counting the Orphaned class; zero if there was none
	Unused      time.Duration // how long the version evicted at LastEvicted had been unused
	ReadOnly    bool          // the disk refuses writes
	Hot         int64         // the part of Taken that hot copies use
	Dead        bool          // the disk is unreadable
	Trouble     string        // Problem and Fix in one line; empty if the disk is healthy
	Problem     string        // what is wrong with the disk
	Fix         string        // what the operator should do

	// Unevictable is the part of Taken that eviction cannot free, if last copies leave no room for new objects; otherwise 0.
	Unevictable int64

	EvictedUnarchived     int64     // number of objects whose version was evicted before it was archived, not counting the Orphaned class
	LastEvictedUnarchived time.Time // time of the last eviction counted in EvictedUnarchived; zero if there was none

	// Refetched is the number of zips that clients have requested in the last hour, after they had been
	// evicted within a day of their last use. It needs calls of Disk.NoteRequest.
	Refetched int

	// Retained is the size of the files that are unused for a week, but outrank public versions in use. RetainedGrowth
	// is its weekly increase. Both are estimates, and 0 until the disk has been a third full.
	Retained, RetainedGrowth int64
}

// Eviction counts the objects and bytes evicted from one class.
type Eviction struct{ Objects, Bytes int64 }

// Unclaimed returns how many bytes of the limit disposable files may use. It leaves 2% for the objects that arrive
// before those files can be deleted.
func (u Usage) Unclaimed() int64 {
	if u.Limit == 0 {
		return math.MaxInt64
	}
	return max(0, u.Limit-u.Limit/50-u.Taken)
}

// EvictedLately reports whether LastEvicted is within the last hour.
func (u Usage) EvictedLately() bool {
	return !u.LastEvicted.IsZero() && time.Since(u.LastEvicted) < time.Hour
}

// Spare returns nil if the disk can spare size bytes for prefetching, and otherwise ErrDead,
// ErrReadOnly or ErrFull. A nearly full disk yields ErrFull unless the last evicted version had
// been unused for at least a day.
func (u Usage) Spare(size int64) error {
	const day = 24 * time.Hour
	nearlyFull := u.Limit > 0 && float64(u.Taken+charge(size)) > spareWatermark*float64(u.Limit)
	evictsIdle := !u.LastEvicted.IsZero() && u.Unused >= day
	switch {
	case u.Dead:
		return ErrDead
	case u.ReadOnly:
		return ErrReadOnly
	case nearlyFull && !evictsIdle:
		return ErrFull
	default:
		return nil
	}
}

// Usage returns the disk's current usage. It costs a few system calls.
func (d *Disk) Usage() Usage {
	u := Usage{Quarantined: d.quarantine.files.Load(), ReadOnly: d.ReadOnly() != nil, Dead: d.Dead() != nil}
	u.Problem, u.Fix = d.problem()
	u.Trouble = joinProblem(u.Problem, u.Fix)
	if s, err := d.space(); err == nil {
		u.Free = s.free
	}
	if f, err := d.index.current(); err == nil {
		t := f.total.Load()
		u.Objects, u.Bytes = t.objects, t.bytes
	}
	if d.budget.limit != (Limit{}) && d.Dead() == nil {
		u.Limit = max(1, d.budget.capacity()) // 0 would mean unlimited
		u.Configured = d.budget.configuredLimit()
	}
	if last := d.lastEviction.Load(); last != nil {
		u.LastEvicted, u.Unused = last.at, last.unused
	}
	if last := d.lastUnarchived.Load(); last != nil {
		u.EvictedUnarchived, u.LastEvictedUnarchived = d.unarchived.Load(), *last
	}
	if r := d.retained.Load(); r != nil {
		u.Retained, u.RetainedGrowth = r.bytes, r.weeklyGrowth
	}
	if d.isFullOfLastCopies() {
		u.Unevictable = d.unevictable.Load()
	}
	u.Refetched = d.refetches.count()
	u.Taken, u.Reserved = d.budget.taken()
	_, u.Hot = d.hot.Usage()
	for class := range u.Evicted {
		u.Evicted[class] = Eviction{d.evicted[class].objects.Load(), d.evicted[class].bytes.Load()}
	}
	return u
}

// space returns the file system's usage. On a dead disk it skips the system call, which could hang.
func (d *Disk) space() (space, error) {
	if err := d.Dead(); err != nil {
		return space{}, err
	}
	s, err := spaceOf(d.dir)
	if err == nil && d.index != nil {
		if f, err := d.index.current(); err == nil {
			s.inodes.own = f.total.Load().objects
		}
	}
	return s, err
}

// spaceWithout is like d.space, but counts the disposable files as free space. The function may be nil.
func (d *Disk) spaceWithout(disposable func() int64) (space, error) {
	s, err := d.space()
	if err != nil || disposable == nil {
		return s, err
	}
	size := min(disposable(), s.used)
	s.used, s.free = s.used-size, s.free+size
	return s, nil
}

// usedBytes returns the bytes that count against the limit, excluding reservations.
func (d *Disk) usedBytes() int64 {
	_, hot := d.hot.Usage()
	used := d.quarantine.bytes.Load() + d.unindexed.Load() + hot
	if f, err := d.index.current(); err == nil {
		t := f.total.Load()
		used += t.bytes + overhead*t.objects + f.size.Load()
	}
	return used
}

// total is the number and size of the indexed objects. It is saved in the same transaction as the
// entries, so that startup does not have to scan them.
//
//	total = objects(uvarint) bytes(uvarint)
type total struct{ objects, bytes int64 }

const keyTotal = "tally" // key of the usage totals in bucketState

// loadTotal sets f.total. If no valid total is saved, it counts the entries and returns false.
func (f *indexFile) loadTotal(s *snapshot) (found bool) {
	d := table.Decoder{Rest: s.get(bucketState, keyTotal)}
	t := total{int64(d.Uvarint()), int64(d.Uvarint())}
	if d.Bad {
		t = total{}
		c := s.cursor(bucketObjects)
		for k, v := c.seek(nil); k != nil; k, v = c.next() {
			t = t.replace(nil, v)
		}
	}
	f.total.Store(&t)
	return !d.Bad
}

func (s *snapshot) saveTotal(t total) error {
	payload := binary.AppendUvarint(binary.AppendUvarint(nil, uint64(t.objects)), uint64(t.bytes))
	return s.bucket(bucketState, keyTotal).Put([]byte(keyTotal), seal(bucketState, keyTotal, payload))
}

// replace returns the total after one index value is replaced with another. Either may be nil.
func (t total) replace(old, value []byte) total {
	if old != nil {
		t.objects, t.bytes = t.objects-1, t.bytes-sizeIn(old)
	}
	if value != nil {
		t.objects, t.bytes = t.objects+1, t.bytes+sizeIn(value)
	}
	return total{max(0, t.objects), max(0, t.bytes)}
}

// sizeIn returns the object size recorded in an index value. It ignores the checksum, because an
// entry that was counted must be subtracted even if it has since been corrupted.
func sizeIn(value []byte) int64 {
	d := table.Decoder{Rest: value}
	d.Version(objectVersion)
	return max(0, int64(d.Uvarint()))
}
