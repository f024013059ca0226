package store

import (
	"encoding/binary"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/ringmod/ringmod/internal/table/codec"
)

// Usage is how full a store is.
type Usage struct {
	Objects     int64 // that have an entry
	Bytes       int64 // of these objects together
	Free        int64 // bytes that the file system has left for us; 0 where the system does not tell
	Quarantined int64 // bad copies that are kept
	Limit       int64 // bytes that may be taken as things are; 0 = any
	Configured  int64 // bytes that may be taken when no others use the file system; 0 = any
	Taken       int64 // bytes that count against Limit, with the index and what is reserved
	Reserved    int64 // bytes for objects that are being written
	Evicted     [numClasses]Eviction
	LastEvicted time.Time     // when a version was evicted for want of room; zero = none was
	Unused      time.Duration // for which that one had not been used
	ReadOnly    bool          // nothing new is taken
	Hot         int64         // of Taken, copies of what others own, while many ask for them
	Dead        bool          // it cannot be read
	Trouble     string        // Problem and Fix in one line; empty if the disk is healthy
	Problem     string        // what is wrong with the disk
	Fix         string        // what the operator should do

	EvictedUnarchived     int64     // objects that were evicted before they were archived
	LastEvictedUnarchived time.Time // zero if there were none
}

// Eviction counts what was evicted of a class.
type Eviction struct{ Objects, Bytes int64 }

// EvictedLately reports whether a version was evicted for want of room within an hour.
func (u Usage) EvictedLately() bool {
	return !u.LastEvicted.IsZero() && time.Since(u.LastEvicted) < time.Hour
}

// Spare tells why the disk should not take size bytes that no client has asked for: an ErrFull where
// something would have to go for them that was used within a day, an ErrReadOnly, an ErrDead.
func (u Usage) Spare(size int64) error {
	const day = 24 * time.Hour
	switch {
	case u.Dead:
		return ErrDead
	case u.ReadOnly:
		return ErrReadOnly
	case u.Limit > 0 && float64(u.Taken+charge(size)) > spareWatermark*float64(u.Limit) && (u.LastEvicted.IsZero() || u.Unused < day):
		return ErrFull
	default:
		return nil
	}
}

// Usage returns how full the disk is. It costs a few system calls.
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
		u.Limit = max(1, d.budget.capacity()) // 0 would look like no limit
		u.Configured = d.budget.configuredLimit()
	}
	if last := d.lastEviction.Load(); last != nil {
		u.LastEvicted, u.Unused = last.at, last.unused
	}
	if last := d.lastUnarchived.Load(); last != nil {
		u.EvictedUnarchived, u.LastEvictedUnarchived = d.unarchived.Load(), *last
	}
	u.Taken, u.Reserved = d.budget.taken()
	_, u.Hot = d.hot.Usage()
	for class := range u.Evicted {
		u.Evicted[class] = Eviction{d.evicted[class].objects.Load(), d.evicted[class].bytes.Load()}
	}
	return u
}

// space returns the space of the file system, unless asking may hang.
func (d *Disk) space() (space, error) {
	if err := d.Dead(); err != nil {
		return space{}, err
	}
	return spaceOf(d.dir)
}

// held returns what the disk has to count against its limit.
func (d *Disk) usedBytes() int64 {
	_, hot := d.hot.Usage()
	used := d.quarantine.bytes.Load() + d.unindexed.Load() + hot
	if f, err := d.index.current(); err == nil {
		t := f.total.Load()
		used += t.bytes + overhead*t.objects + f.size.Load()
	}
	return used
}

// total counts the entries of objects. It is kept in the index too, in the same
// transactions as they, so that a start need not read them all.
//
//	total = objects(uvarint) bytes(uvarint)
type total struct{ objects, bytes int64 }

const keyTotal = "tally" // in bucketState

// loadTotal reads the total, or counts where there is none.
func (f *indexFile) loadTotal(tx *bolt.Tx) (found bool) {
	payload, _ := unseal(bucketState, keyTotal, tx.Bucket([]byte(bucketState)).Get([]byte(keyTotal))) // nil then
	d := codec.Decoder{Rest: payload}
	t := total{int64(d.Uvarint()), int64(d.Uvarint())}
	if d.Bad {
		t = total{}
		c := tx.Bucket([]byte(bucketObjects)).Cursor()
		for k, v := c.First(); k != nil; k, v = c.Next() {
			t = t.replace(nil, v)
		}
	}
	f.total.Store(&t)
	return !d.Bad
}

func (f *indexFile) saveTotal(tx *bolt.Tx, t total) error {
	payload := binary.AppendUvarint(binary.AppendUvarint(nil, uint64(t.objects)), uint64(t.bytes))
	return f.bucket(tx, bucketState, keyTotal).Put([]byte(keyTotal), seal(bucketState, keyTotal, payload))
}

// replace returns the total after a write that replaces old; nil is none, on either side.
func (t total) replace(old, value []byte) total {
	if old != nil {
		t.objects, t.bytes = t.objects-1, t.bytes-sizeIn(old)
	}
	if value != nil {
		t.objects, t.bytes = t.objects+1, t.bytes+sizeIn(value)
	}
	return total{max(0, t.objects), max(0, t.bytes)}
}

// sizeIn returns the size in the value of an object. It does not check the value:
// what was counted must be taken off again when the value has been damaged.
func sizeIn(value []byte) int64 {
	d := codec.Decoder{Rest: value}
	d.Version(objectVersion)
	return max(0, int64(d.Uvarint()))
}
