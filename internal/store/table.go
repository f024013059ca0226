package store

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"slices"

	bolt "go.etcd.io/bbolt"

	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/changes"
)

// Tables returns key-value tables, stored in the index, in which other packages can keep records.
func (d *Disk) Tables() table.DB { return tables{disk: d} }

// tables implements table.DB with one index bucket per table. table.DB deliberately takes no
// callbacks, because a caller's panic inside a transaction would be mistaken for index corruption.
type tables struct {
	disk           *Disk
	ignoreReadOnly bool
}

func (t tables) Get(name string, keys ...string) (values [][]byte, err error) {
	err = t.view(name, func(s *snapshot) error {
		values = make([][]byte, len(keys))
		if !s.has(name) || (name == changes.Table && !s.isLogComplete()) {
			return nil
		}
		for i, key := range keys {
			if values[i] = bytes.Clone(s.get(name, key)); values[i] == nil {
				s.checkNeighbors(name, key)
			}
		}
		return nil
	})
	return values, err
}

func (t tables) Scan(name, from string, limit int) (rows []table.Row, next string, err error) {
	err = t.view(name, func(s *snapshot) error {
		rows, next = pageOf(s, name, "", from, limit, valueOnly(copyRow))
		return nil
	})
	return rows, next, err
}

func copyRow(key string, payload []byte) (table.Row, error) {
	if payload == nil {
		return table.Row{}, errCodec
	}
	return table.Row{Key: key, Value: bytes.Clone(payload)}, nil
}

func (t tables) view(name string, fn func(*snapshot) error) error {
	if err := checkTable(name); err != nil {
		return err
	}
	if err := t.disk.Dead(); err != nil {
		return err
	}
	return t.disk.index.view(fn)
}

func (t tables) Apply(all ...table.Change) error {
	if err := t.disk.ReadOnly(); err != nil && !t.ignoreReadOnly {
		return err
	}
	writes := make([]*indexWrite, len(all))
	for i, c := range all {
		// Validate first, because an invalid change would fail all writers in the transaction.
		if err := cmp.Or(checkTable(c.Table), checkKey(c.Key)); err != nil {
			return err
		}
		writes[i] = writeOf(c)
	}
	return t.disk.checkWriteError(t.disk.index.transact(writes))
}

func writeOf(c table.Change) *indexWrite {
	w := &indexWrite{bucket: c.Table, name: c.Key}
	if !c.Delete {
		w.value = seal(c.Table, c.Key, slices.Clip(c.Value))
	}
	return w
}

func (t tables) Stats() table.Stats {
	s := table.Stats{Rebuilding: t.disk.isRebuilding()}
	if f, err := t.disk.index.current(); err == nil {
		s.Objects, s.RowsRead = f.total.Load().objects, f.rowsRead.Load()
	}
	return s
}

func (t tables) Damage(name string) table.Damage { return t.disk.damage.of(name) }

func (t tables) Unindexed(ctx context.Context, prefix string, visit func(name string) bool) error {
	if !t.disk.isRebuilding() {
		return nil
	}
	if err := t.disk.Dead(); err != nil {
		return err
	}
	return t.disk.walkFiles(ctx, prefix, t.disk.isUnindexed, func(name string, _ int64) error {
		if !t.disk.purged(name) && !visit(name) {
			return fs.SkipAll
		}
		return nil
	})
}

func checkTable(name string) error {
	if checkKey(name) != nil || slices.Contains(ownBuckets, name) {
		return fmt.Errorf("%w: table name %.40q is empty, too long or reserved", fs.ErrInvalid, name)
	}
	return nil
}

func checkKey(key string) error {
	if key == "" || len(key) > bolt.MaxKeySize {
		return fmt.Errorf("%w: a key must have 1 to %d bytes, not %d", fs.ErrInvalid, bolt.MaxKeySize, len(key))
	}
	return nil
}
