package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
)

// An object that is in the archive is marked so by
//
//	mark = 2 place(4 bytes) sha256(its first 8 bytes) day(4 bytes, since 1970)
//
// so that what is in another archive, or has other bytes, is still to be written, and what somebody
// has deleted there is missed one day.
const archivedVersion = 2

// A mark counts for 28 to 35 days, so that not all end together.
const (
	markMinDays    = 28
	markJitterDays = 8
)

// marks are those of one archive.
type archiveMarker struct{ urlHash uint32 }

// newMarks returns the marks of the archive at a URL; nil without one.
func newArchiveMarker(url string) *archiveMarker {
	if url == "" {
		return nil
	}
	return &archiveMarker{uint32(xxhash.Sum64String(url))}
}

func today() uint32 { return uint32(time.Now().Unix() / (24 * 60 * 60)) }

// of returns the mark of e but for its day.
func (m *archiveMarker) prefix(e *Entry) []byte {
	return append(binary.LittleEndian.AppendUint32([]byte{archivedVersion}, m.urlHash), e.SHA256[:8]...)
}

// isArchived reports whether the archive has the bytes of e.
func (s *snapshot) isArchived(m *archiveMarker, e *Entry) bool {
	day, ok := bytes.CutPrefix(s.get(bucketArchived, e.Name), m.prefix(e))
	if !ok || len(day) != 4 {
		return false
	}
	return today() < binary.LittleEndian.Uint32(day)+markMinDays+uint32(e.SHA256[8])%markJitterDays
}

var errArchived = errors.New("already archived")

// Unarchived returns, in the order of their names, the objects of module versions that are not known
// to be in the archive among the next most from a name on, and the name to go on from, "" at the end.
func (d *Disk) Unarchived(from string, limit int) (entries []Entry, next string, err error) {
	if d.archive == nil {
		return nil, "", nil
	}
	entries, next, err = readPage(d.index, bucketObjects, "", from, limit, func(s *snapshot, name string, payload []byte) (Entry, error) {
		e, err := decodeEntry(name, payload)
		if s.all(bucketArchived); err == nil && (s.isArchived(d.archive, &e) || versionOf(name) == name) {
			err = errArchived
		}
		return e, err
	})
	return slices.DeleteFunc(entries, func(e Entry) bool { return d.purged(e.Name) }), next, err
}

// IsArchived reports whether an object is held, and known to be in the archive.
func (d *Disk) IsArchived(name string) (archived bool) {
	_ = d.index.view(func(s *snapshot) error { // what cannot be read is not known
		e, err := decodeEntry(name, s.get(bucketObjects, name))
		archived = err == nil && d.archive != nil && s.isArchived(d.archive, &e)
		return nil
	})
	return archived
}

// Archived keeps that the archive has these objects. A disk that takes nothing forgets it.
func (d *Disk) Archived(entries ...Entry) error {
	if d.archive == nil || d.ReadOnly() != nil {
		return nil
	}
	writes := make([]*indexWrite, len(entries))
	for i, e := range entries {
		writes[i] = &indexWrite{bucket: bucketArchived, name: e.Name, value: seal(bucketArchived, e.Name, binary.LittleEndian.AppendUint32(d.archive.prefix(&e), today()))}
	}
	defer d.evictNow.Notify() // they can be evicted now
	return d.checkWriteError(d.index.submit(writes...))
}
