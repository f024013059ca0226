// Package changes is the log of the objects that a node's store has recently written or removed.
// With it, a feature keeps derived state current without walking the store.
//
// The store appends to the log in the transaction that changes an object's entry. The log is a table
// with these rows, whose numbers have 8 bytes, big-endian:
//
//	sequence number → the object's name
//	"head"          → epoch, first sequence number, next sequence number
//
// The epoch is random. It changes if the log may have missed a change, because the index was
// replaced or a release without the log wrote to it. The table "change-readers" has the position of
// each Reader:
//
//	name → epoch, next sequence number, hash of Reader.Revision
package changes

import (
	"encoding/binary"
	"math/rand/v2"

	"github.com/ringmod/ringmod/internal/table"
)

// The log's table and the key of its head. Only the store may write them.
const (
	Table   = "changes"
	HeadKey = "head"
)

const (
	// The log keeps minRows rows, or one per objectsPerRow objects if that is more. A reader that
	// falls further behind walks the store, which thus costs a bounded amount per change.
	minRows, objectsPerRow = 1024, 8
	// trimRows is the least number of rows that are deleted together, to save page writes.
	trimRows = 256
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
func Append(storedHead []byte, complete bool, objects int64, names []string) (writes []table.Change) {
	h := decodeHead(storedHead)
	if !complete || h.epoch == 0 {
		h.epoch = rand.Uint64() | 1
	} else if len(names) == 0 {
		return nil
	}
	for _, name := range names {
		writes = append(writes, table.Put(Table, key(h.next), []byte(name)))
		h.next++
	}
	if keep := uint64(max(minRows, objects/objectsPerRow)); h.next-h.first >= keep+trimRows {
		for end := min(h.next-keep, h.first+uint64(trimRows+len(names))); h.first < end; h.first++ {
			writes = append(writes, table.Delete(Table, key(h.first)))
		}
	}
	return append(writes, table.Put(Table, HeadKey, encode(h.epoch, h.first, h.next)))
}
