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
