// Package table defines the named key-value tables in which features keep their records on a node.
//
// A feature chooses a table name, encodes its own values (see [Decoder]) and receives a DB from
// store.Disk.Tables. A table needs no registration: it is empty until the first write. Releases that
// do not know a table leave it unchanged.
//
// Tables are part of the node's index file, which has these consequences:
//
//   - Every row has a checksum. A corrupt row is reported as absent, and then deleted.
//   - A missing or corrupt index is replaced by an empty one. Only object entries are rebuilt, so a
//     table can become empty at any time. Records that matter must be recoverable from other nodes.
//   - DB.Damage reveals both. A feature that takes an absent row for a fact must check it after reading.
//   - Tables count against the disk limit, but eviction and purges do not delete from them. The
//     feature must bound its table and hide the records of purged modules.
package table

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// DB is a set of tables. It is safe for concurrent use, and callers own the values it returns.
//
// An update that depends on a read is atomic only if the feature serializes its writers.
type DB interface {
	Index

	// Get returns the value of each key from one snapshot, with nil for an absent key.
	Get(table string, keys ...string) ([][]byte, error)
	// Scan reads up to limit rows in byte order, starting at the key from. It also returns the key
	// at which to continue, or "" at the end. Corrupt rows count against limit but are omitted.
	Scan(table, from string, limit int) (rows []Row, next string, err error)
	// Apply makes the changes in order, atomically and durably. It delays commits of objects,
	// so split large updates into a few hundred changes each. It fails while the disk is read-only.
	Apply(changes ...Change) error
}

// Index describes the index that contains the tables.
type Index interface {
	// Stats returns its state. It does no I/O.
	Stats() Stats
	// Damage returns the last damage that may have cost a table rows. It does no I/O.
	Damage(table string) Damage
	// Unindexed visits the names of the files with a prefix that a rebuild of the index has yet to
	// reach, until visit returns false. To miss no object, call it before reading the index.
	Unindexed(ctx context.Context, prefix string, visit func(name string) bool) error
}

// Objects stands for the entries of objects in a call of DB.Damage.
const Objects = "objects"

// Damage identifies a loss of rows, also across restarts. Later ones in an index are greater, and zero means none.
type Damage int64

// Encode returns the stored form of d, which is empty for none.
func (d Damage) Encode() string {
	if d == 0 {
		return ""
	}
	return strconv.FormatInt(int64(d), 10)
}

// Stats is the state of an index.
type Stats struct {
	Objects int64
	// Rebuilding is set while stored objects may lack an entry, because the index was damaged.
	Rebuilding bool
	// RowsRead counts the rows that transactions have visited. Tests use it as their cost.
	RowsRead int64
}

// WatchObjects returns a function that reports whether db, which may be nil, has had an entry for
// every object since the call.
func WatchObjects(db DB) (isWhole func() bool) {
	if db == nil {
		return func() bool { return true }
	}
	damage := db.Damage(Objects)
	rebuilding := db.Stats().Rebuilding
	return func() bool { return !rebuilding && db.Damage(Objects) == damage }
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

// Suffixes returns the rest of each key that starts with prefix, which must not be empty.
func Suffixes(db DB, table, prefix string) (suffixes []string, err error) {
	const page = 32 // enough for the versions of most modules
	for from := prefix; strings.HasPrefix(from, prefix); {
		var rows []Row
		if rows, from, err = db.Scan(table, from, page); err != nil {
			return nil, err
		}
		for _, row := range rows {
			if suffix, ok := strings.CutPrefix(row.Key, prefix); ok {
				suffixes = append(suffixes, suffix)
			}
		}
	}
	return suffixes, nil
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
