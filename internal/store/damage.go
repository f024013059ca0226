package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/store/table"
)

// damageTable has the last table.Damage (varint) of each bucket that has lost rows, and that of the
// whole index under allBuckets.
const (
	damageTable = "damage"
	allBuckets  = "*"
)

var (
	errCorruptRow = errors.New("a row is corrupt")
	errOutdated   = errors.New("the index was deleted, or is older than the rest of the data directory")
)

type rowID struct{ bucket, name string }

// damageLog records which buckets have lost rows. It outlives the replacement of the index file.
type damageLog struct {
	found func(bucket string, cause error) // must not block

	mu      sync.Mutex
	last    map[string]table.Damage // by bucket
	latest  table.Damage
	saved   table.Damage   // the index has all damage up to this one
	corrupt map[rowID]bool // rows that have yet to be deleted
}

func newDamageLog(found func(bucket string, cause error)) *damageLog {
	return &damageLog{found: found, last: map[string]table.Damage{}, corrupt: map[rowID]bool{}}
}

func (l *damageLog) of(bucket string) table.Damage {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.last[bucket], l.last[allBuckets], l.last[damageTable])
}

func (l *damageLog) add(bucket string, cause error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.addLocked(bucket, cause)
}

func (l *damageLog) addLocked(bucket string, cause error) {
	// The clock keeps a restored or replaced index from repeating a value that peers remember.
	l.latest = max(l.latest+1, table.Damage(time.Now().UnixNano()))
	l.last[bucket] = l.latest
	l.found(bucket, cause)
}

func (l *damageLog) addRow(row rowID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.corrupt[row] {
		l.corrupt[row] = true
		l.addLocked(row.bucket, errCorruptRow)
	}
}

func (l *damageLog) load(s *snapshot) {
	rows, _ := pageOf(s, damageTable, "", "", math.MaxInt, valueOnly(copyRow))
	l.mu.Lock()
	defer l.mu.Unlock()
	clean := l.saved == l.latest
	for _, row := range rows {
		damage, _ := binary.Varint(row.Value)
		l.last[row.Key] = max(l.last[row.Key], table.Damage(damage))
		l.latest = max(l.latest, table.Damage(damage))
	}
	if clean {
		l.saved = l.latest
	}
}

// unsaved returns the writes that delete the corrupt rows and record the damage, and a function to
// call once they are committed.
func (l *damageLog) unsaved() (writes []*indexWrite, committed func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.saved == l.latest {
		return nil, func() {}
	}
	latest, rows := l.latest, slices.Collect(maps.Keys(l.corrupt))
	for _, row := range rows {
		writes = append(writes, &indexWrite{bucket: row.bucket, name: row.name, ifCorrupt: true})
	}
	for bucket, damage := range l.last {
		writes = append(writes, writeOf(table.Put(damageTable, bucket, binary.AppendVarint(nil, int64(damage)))))
	}
	return writes, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.saved = latest
		for _, row := range rows {
			delete(l.corrupt, row)
		}
	}
}

// payload unseals the value of a row. It returns nil if that is missing or corrupt, and records a
// corrupt entry or table row as damage.
func (s *snapshot) payload(bucket, name string, value []byte) []byte {
	payload, err := unseal(bucket, name, value)
	isEntryOrTableRow := func() bool { return bucket == bucketObjects || !slices.Contains(ownBuckets, bucket) }
	if err == nil || value == nil || !isEntryOrTableRow() {
		return payload
	}
	if !bytes.Equal(s.bucket(bucket, name).Get([]byte(name)), value) {
		panic(errTree) // a key that is out of order misdirects other lookups, and cannot be deleted
	}
	if bucket == bucketObjects {
		s.file.partitions.suspect.Store(true)
	}
	s.file.damage.addRow(rowID{bucket, name})
	return nil
}

// checkNeighbors examines the rows on both sides of a key that the last lookup did not find. If a
// corrupt key hides it, the search has ended next to that one.
func (s *snapshot) checkNeighbors(bucket, name string) {
	c := s.cursor(bucket)
	c.rows = new(int64)
	hasPrevious := c.tree.isAfterFirst([]byte(name)) // the previous leaf is not validated
	key, value := c.seek([]byte(name))
	s.payload(bucket, string(key), value)
	if hasPrevious {
		key, value = c.bolt.Prev()
		s.payload(bucket, string(key), value)
	}
}
