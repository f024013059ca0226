package store

import (
	"bytes"
	"encoding/binary"

	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/changes"
)

// keyLogged is the key in bucketState of the last transaction that maintained all derived state:
//
//	logged = id(uvarint) derivedRevision(1 byte)
//
// A later transaction is from another release.
const keyLogged = "logged"

// derivedRevision must increase when a release starts to update more derived state together with
// its source, such as a changes.Summary. That state is then computed again after a rollback.
const derivedRevision = 1

func encodeLogged(id int) []byte {
	return append(binary.AppendUvarint(nil, uint64(id)), derivedRevision)
}

// isLogComplete reports whether the last committed transaction maintained the log of changes.
func (s *snapshot) isLogComplete() bool {
	last := s.tx.ID()
	if s.tx.Writable() {
		last--
	}
	return bytes.Equal(s.get(bucketState, keyLogged), encodeLogged(last))
}

// logChanges appends to the log of changes. Every write transaction must end with it.
func (s *snapshot) logChanges(names []string, objects int64) error {
	var head []byte
	if s.has(changes.Table) {
		head = s.get(changes.Table, changes.HeadKey)
	}
	logged := changes.Log(changes.Table).Append(head, s.isLogComplete(), objects, names)
	return s.write(append(logged, table.Put(bucketState, keyLogged, encodeLogged(s.tx.ID())))...)
}
