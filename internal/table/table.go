// Package table defines the named key-value tables in which features keep their records on a node.
//
// A feature chooses a table name, encodes its own values (see package codec) and receives a DB from
// store.Disk.Tables. A table needs no registration: it is empty until the first write. Releases that
// do not know a table leave it unchanged.
//
// Tables are part of the node's index file, which has these consequences:
//
//   - Every value has a checksum. A corrupt value is reported as absent.
//   - A missing or corrupt index is replaced by an empty one. Only object entries are rebuilt, so a
//     table can become empty at any time. Records that matter must be recoverable from other nodes.
//   - Tables count against the disk limit, but eviction and purges do not delete from them. The
//     feature must bound its table and hide the records of purged modules.
package table

import (
	"errors"
	"maps"
	"slices"
)

// DB is a set of tables. It is safe for concurrent use, and callers own the values it returns.
//
// An update that depends on a read is atomic only if the feature serializes its writers.
type DB interface {
	// Get returns the value of each key from one snapshot, with nil for an absent key.
	Get(table string, keys ...string) ([][]byte, error)
	// Scan reads up to limit rows in byte order, starting at the key from. It also returns the key
	// at which to continue, or "" at the end. Corrupt rows count against limit but are omitted.
	Scan(table, from string, limit int) (rows []Row, next string, err error)
	// Apply makes the changes in order, atomically and durably. It delays commits of objects,
	// so split large updates into a few hundred changes each. It fails while the disk is read-only.
	Apply(changes ...Change) error
	// Stats describes the index that contains the tables. It does no I/O.
	Stats() Stats
}

// Of returns the tables of a store, or nil if it is an implementation from another module, which
// cannot have any. Call it once, where the store comes in.
func Of(store any) DB {
	if s, ok := store.(interface{ Tables() DB }); ok {
		return s.Tables()
	}
	return nil
}

// Stats is the state of an index.
type Stats struct {
	Objects int64
	// Rebuilding is set while stored objects may lack an entry, because the index was replaced.
	Rebuilding bool
	// RowsRead counts the rows that transactions have visited. Tests use it as their cost.
	RowsRead int64
}

// ApplyInBatches makes any number of changes in order, but not atomically.
func ApplyInBatches(db DB, changes []Change) error {
	for batch := range slices.Chunk(changes, 256) {
		if err := db.Apply(batch...); err != nil {
			return err
		}
	}
	return nil
}

// Missing returns the changes that add an empty row for each key that a table lacks.
func Missing(db DB, table string, keys map[string]bool) (changes []Change, err error) {
	if len(keys) == 0 {
		return nil, nil
	}
	sorted := slices.Sorted(maps.Keys(keys))
	values, err := db.Get(table, sorted...)
	for i, value := range values {
		if value == nil {
			changes = append(changes, Put(table, sorted[i], nil))
		}
	}
	return changes, err
}

// ErrCorruptRow means that a scan has met a row that it cannot read.
var ErrCorruptRow = errors.New("a row of the index is corrupt")

// ScanIntact is like db.Scan, but returns ErrCorruptRow instead of omitting a row. A concurrent
// write to the last page of the table can also cause that error.
func ScanIntact(db DB, table, from string, limit int) (rows []Row, next string, err error) {
	rows, next, err = db.Scan(table, from, limit)
	if err != nil || len(rows) == limit {
		return rows, next, err
	}
	// Corrupt rows count against the limit, so the intact ones reach the end only if there are no others.
	if _, next, err = db.Scan(table, from, len(rows)); next != "" {
		return nil, "", ErrCorruptRow
	}
	return rows, "", err
}

// Row is a key and its value.
type Row struct {
	Key   string
	Value []byte
}

// Change is a write to one key, which must have between 1 and 32,768 bytes.
type Change struct {
	Table, Key string
	Value      []byte
	Delete     bool
}

// Put returns the change that sets a key. The value may be empty.
func Put(table, key string, value []byte) Change { return Change{Table: table, Key: key, Value: value} }

// Delete returns the change that removes a key, if it exists.
func Delete(table, key string) Change { return Change{Table: table, Key: key, Delete: true} }
