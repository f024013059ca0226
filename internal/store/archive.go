package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
)

// archivedVersion is the format version, and the first byte, of an archive mark in the index:
//
//	mark = 2 urlHash(4 bytes) sha256(first 8 bytes) day(4 bytes, since 1970)
//
// The mark stops matching when the archive URL or the object's content changes. It also expires, so
// that an object that is still listed but has changed in the archive is eventually compared again.
const archivedVersion = 2

// A mark is valid for 28 to 35 days. The jitter keeps marks from expiring together.
const (
	markMinDays    = 28
	markJitterDays = 8
)

type archiveMarker struct{ urlHash uint32 }

func newArchiveMarker(url string) *archiveMarker {
	if url == "" {
		return nil
	}
	return &archiveMarker{uint32(xxhash.Sum64String(url))}
}

func today() uint32 { return uint32(time.Now().Unix() / (24 * 60 * 60)) }

// prefix returns the mark for e without the day.
func (m *archiveMarker) prefix(e *Entry) []byte {
	return append(binary.LittleEndian.AppendUint32([]byte{archivedVersion}, m.urlHash), e.SHA256[:8]...)
}

func (s *snapshot) isArchived(m *archiveMarker, e *Entry) bool {
	day, ok := bytes.CutPrefix(s.get(bucketArchived, e.Name), m.prefix(e))
	if !ok || len(day) != 4 {
		return false
	}
	return today() < binary.LittleEndian.Uint32(day)+markMinDays+uint32(e.SHA256[8])%markJitterDays
}

var errNotSelected = errors.New("not selected")

// Unarchived examines up to limit index entries in name order, starting at from, and returns the
// module files not known to be archived. next is the name at which to continue, or "" at the end.
func (d *Disk) Unarchived(from string, limit int) (entries []Entry, next string, err error) {
	return d.moduleFiles(from, limit, false)
}

// Marked is like Unarchived, but returns the module files that are known to be archived.
func (d *Disk) Marked(from string, limit int) (entries []Entry, next string, err error) {
	return d.moduleFiles(from, limit, true)
}

func (d *Disk) moduleFiles(from string, limit int, archived bool) (entries []Entry, next string, err error) {
	if d.archive == nil {
		return nil, "", nil
	}
	entries, next, err = readPage(d.index, bucketObjects, "", from, limit, func(s *snapshot, name string, payload []byte) (Entry, error) {
		e, err := decodeEntry(name, payload)
		if err == nil && (s.isArchived(d.archive, &e) != archived || versionOf(name) == name) {
			err = errNotSelected
		}
		return e, err
	})
	return slices.DeleteFunc(entries, func(e Entry) bool { return d.purged(e.Name) }), next, err
}

// IsArchived reports whether an object is stored and known to be in the archive.
func (d *Disk) IsArchived(name string) (archived bool) {
	_ = d.index.view(func(s *snapshot) error { // if the index is unreadable, the object counts as not archived
		e, err := decodeEntry(name, s.get(bucketObjects, name))
		archived = err == nil && d.archive != nil && s.isArchived(d.archive, &e)
		return nil
	})
	return archived
}

func (d *Disk) canMark() bool { return d.archive != nil && d.ReadOnly() == nil }

// Archived records that the given objects are in the archive. It does nothing on a read-only disk.
func (d *Disk) Archived(entries ...Entry) error {
	if !d.canMark() {
		return nil
	}
	writes := make([]*indexWrite, len(entries))
	for i, e := range entries {
		writes[i] = &indexWrite{bucket: bucketArchived, name: e.Name, value: seal(bucketArchived, e.Name, binary.LittleEndian.AppendUint32(d.archive.prefix(&e), today()))}
	}
	defer d.evictNow.Notify() // archived objects can now be evicted
	return d.checkWriteError(d.index.submit(writes...))
}

// Unmark records that the given objects are no longer in the archive. It does nothing on a read-only disk.
func (d *Disk) Unmark(entries ...Entry) error {
	if !d.canMark() {
		return nil
	}
	writes := make([]*indexWrite, len(entries))
	for i, e := range entries {
		writes[i] = &indexWrite{bucket: bucketArchived, name: e.Name}
	}
	return d.checkWriteError(d.index.submit(writes...))
}
