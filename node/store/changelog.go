package store

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/ringmod/ringmod/internal/table/changes"
)

// keyLogged is the key in bucketState of the last transaction that maintained the log of changes:
//
//	logged = id(uvarint)
//
// A later transaction is from a release without the log.
const keyLogged = "logged"

// isLogComplete reports whether the last committed transaction maintained the log of changes.
func (s *snapshot) isLogComplete() bool {
	last := s.tx.ID()
	if s.tx.Writable() {
		last--
	}
	return bytes.Equal(s.get(bucketState, keyLogged), binary.AppendUvarint(nil, uint64(last)))
}

// logChanges appends to the log of changes. Every write transaction must call it once.
func (s *snapshot) logChanges(names []string, objects int64) error {
	if _, err := s.tx.CreateBucketIfNotExists([]byte(changes.Table)); err != nil {
		return &brokenError{err} // the name is valid, so the root page is corrupt
	}
	for _, c := range changes.Append(s.get(changes.Table, changes.HeadKey), s.isLogComplete(), objects, names) {
		var value []byte
		if !c.Delete {
			value = seal(c.Table, c.Key, slices.Clip(c.Value))
		}
		if err := putOrDelete(s.bucket(c.Table, c.Key), []byte(c.Key), value); err != nil {
			return err
		}
	}
	id := binary.AppendUvarint(nil, uint64(s.tx.ID()))
	return s.bucket(bucketState, keyLogged).Put([]byte(keyLogged), seal(bucketState, keyLogged, id))
}
