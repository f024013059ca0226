// Package changes is the log of the objects that a node's store has recently written or removed.
// With it, a feature keeps derived state current without walking the store.
//
// The store appends to the log in the transaction that changes an object's entry. The log is a table
// with these rows, whose numbers have 8 bytes, big-endian:
//
//	sequence number → the object's name
//	"head"          → epoch, first sequence number, next sequence number
//
// The epoch is random. It changes if derived state may have missed a change, because the index was
// replaced or another release wrote to it. The table "change-readers" has the position of
// each Reader:
//
//	name → epoch, next sequence number, hash of Reader.Revision
package changes

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"

	"github.com/cespare/xxhash/v2"

	"github.com/ringmod/ringmod/internal/store/table"
)

const (
	// Table is the log of objects. Only the store may write it.
	Table = "changes"
	// HeadKey is the row that has the bounds of a log.
	HeadKey = "head"
)

// Log is a table with a log of names. Besides the one in Table, a feature can keep one of its own rows.
type Log string

// Position is a place in a log. The zero value is in none.
type Position struct{ Epoch, Next uint64 }

// ErrBehind means that the log does not have all changes since a position.
var ErrBehind = errors.New("the log of changes does not reach back to the reader's position")

const (
	// The log keeps minRows rows, or one per objectsPerRow objects if that is more. A reader that
	// falls further behind walks the store, which thus costs a bounded amount per change.
	minRows, objectsPerRow = 1024, 8
	// trimRows is the least number of rows that are deleted together, to save page writes.
	trimRows = 256
	pageRows = 512
)

type head struct{ epoch, first, next uint64 }

func encode(numbers ...uint64) (b []byte) {
	for _, n := range numbers {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	return b
}

// decodeHead returns the zero head if value is not one.
func decodeHead(value []byte) head {
	if len(value) != 3*8 {
		return head{}
	}
	return head{binary.BigEndian.Uint64(value), binary.BigEndian.Uint64(value[8:]), binary.BigEndian.Uint64(value[16:])}
}

func key(sequence uint64) string { return string(encode(sequence)) }

// Append returns the writes that log names. storedHead is the value of HeadKey, or nil. complete
// reports whether the log has all earlier changes, and objects is the size of the store.
func (l Log) Append(storedHead []byte, complete bool, objects int64, names []string) (writes []table.Change) {
	h := decodeHead(storedHead)
	if !complete || h.epoch == 0 {
		h.epoch = rand.Uint64() | 1
	} else if len(names) == 0 {
		return nil
	}
	for _, name := range names {
		writes = append(writes, table.Put(string(l), key(h.next), []byte(name)))
		h.next++
	}
	if keep := uint64(max(minRows, objects/objectsPerRow)); h.next-h.first >= keep+trimRows {
		for end := min(h.next-keep, h.first+uint64(trimRows+len(names))); h.first < end; h.first++ {
			writes = append(writes, table.Delete(string(l), key(h.first)))
		}
	}
	return append(writes, table.Put(string(l), HeadKey, encode(h.epoch, h.first, h.next)))
}

// End returns the position that follows the last change.
func (l Log) End(db table.DB) (Position, error) {
	values, err := db.Get(string(l), HeadKey)
	if err != nil {
		return Position{}, err
	}
	h := decodeHead(values[0])
	return Position{h.epoch, h.next}, nil
}

// Read passes pages of the names logged since a position to visit, with the position that follows
// each. It returns ErrBehind if some are missing.
func (l Log) Read(ctx context.Context, db table.DB, at Position, visit func(names []string, next Position) error) error {
	end, err := l.End(db)
	if err == nil && (end.Epoch == 0 || at.Epoch != end.Epoch || at.Next > end.Next) {
		return ErrBehind
	}
	for err == nil && at.Next < end.Next {
		var rows []table.Row
		if rows, _, err = db.Scan(string(l), key(at.Next), int(min(pageRows, end.Next-at.Next))); err != nil {
			return err
		}
		if len(rows) == 0 {
			return ErrBehind
		}
		names := make([]string, len(rows))
		for i, row := range rows {
			if row.Key != key(at.Next) { // trimmed or corrupt
				return ErrBehind
			}
			names[i] = string(row.Value)
			at.Next++
		}
		if err = ctx.Err(); err == nil {
			err = visit(names, at)
		}
	}
	return err
}

// Encode returns the stored form of p, which is valid only for one revision.
func (p Position) Encode(revision string) []byte {
	return encode(p.Epoch, p.Next, xxhash.Sum64String(revision))
}

// DecodePosition is the inverse of Encode. It returns the zero Position for any other value.
func DecodePosition(value []byte, revision string) Position {
	if len(value) != 3*8 || binary.BigEndian.Uint64(value[16:]) != xxhash.Sum64String(revision) {
		return Position{}
	}
	return Position{binary.BigEndian.Uint64(value), binary.BigEndian.Uint64(value[8:])}
}
