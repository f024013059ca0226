// Package tabletest provides tables in memory, for tests.
package tabletest

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/ringmod/ringmod/internal/store/table"
)

// DB implements table.DB. It has no objects and no log of them. The zero value is empty.
type DB struct {
	mu     sync.Mutex
	tables map[string]map[string][]byte
	read   int
	damage table.Damage // of all tables
}

// Get implements table.DB.
func (db *DB) Get(name string, keys ...string) (values [][]byte, _ error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.read += len(keys)
	for _, key := range keys {
		values = append(values, bytes.Clone(db.tables[name][key]))
	}
	return values, nil
}

// Scan implements table.DB.
func (db *DB) Scan(name, from string, limit int) (rows []table.Row, next string, _ error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	keys := slices.Sorted(maps.Keys(db.tables[name]))
	first, _ := slices.BinarySearch(keys, from)
	for _, key := range keys[first:] {
		if len(rows) == limit {
			return rows, key, nil
		}
		db.read++
		rows = append(rows, table.Row{Key: key, Value: bytes.Clone(db.tables[name][key])})
	}
	return rows, "", nil
}

// Apply implements table.DB.
func (db *DB) Apply(changes ...table.Change) error {
	db.mu.Lock()
	defer db.mu.Unlock()
	if db.tables == nil {
		db.tables = make(map[string]map[string][]byte)
	}
	for _, c := range changes {
		if db.tables[c.Table] == nil {
			db.tables[c.Table] = make(map[string][]byte)
		}
		db.tables[c.Table][c.Key] = append([]byte{}, c.Value...)
		if c.Delete {
			delete(db.tables[c.Table], c.Key)
		}
	}
	return nil
}

// Stats implements table.DB.
func (db *DB) Stats() table.Stats {
	db.mu.Lock()
	defer db.mu.Unlock()
	return table.Stats{RowsRead: int64(db.read)}
}

// Clear empties all tables, like the replacement of a corrupt index.
func (db *DB) Clear() {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.tables = nil
	db.damage++
}

// Corrupt loses a row, like a failed checksum.
func (db *DB) Corrupt(name, key string) {
	db.mu.Lock()
	defer db.mu.Unlock()
	delete(db.tables[name], key)
	db.damage++
}

// Damage implements table.DB.
func (db *DB) Damage(string) table.Damage {
	db.mu.Lock()
	defer db.mu.Unlock()
	return db.damage
}

// Unindexed implements table.DB.
func (*DB) Unindexed(context.Context, string, func(string) bool) error { return nil }
