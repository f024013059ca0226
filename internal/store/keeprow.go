package store

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/ringmod/ringmod/internal/store/table"
)

// The index has three buckets for kept versions. A version's key is the result of versionOf.
//
//	keeps:     version → 1 since(uvarint) imported(1 byte) state(uvarint) files(uvarint)
//	rechecks:  version → time
//	keep-sums: partition(2 bytes, big endian) → Sum.Kept(8 bytes, little endian), unless that is 0
const keepVersion = 1

// keepState is what has become of a KeepMark.
type keepState uint8

const (
	unmarked   keepState = iota // there is no row
	kept                        // the version must not be evicted
	released                    // a source has served its files
	handedOver                  // this node is not its replica, and the replicas keep its files
)

// versionSuffixes follow a version's name in those of its files, in the order of the index.
var versionSuffixes = []string{"info", "mod", "zip"}

// fileSet has a bit for each element of versionSuffixes.
type fileSet uint8

func fileSetOf(suffixes ...string) (set fileSet) {
	for i, suffix := range versionSuffixes {
		if slices.Contains(suffixes, suffix) {
			set |= 1 << i
		}
	}
	return set
}

// keepRow is a version's last mark. The row stays after the mark has ended, so that a replica cannot
// bring the mark back, and is deleted with the version's last file.
type keepRow struct {
	mark  KeepMark
	state keepState
	files fileSet // for which the mark has ended
}

// active returns the mark if the version is kept.
func (r keepRow) active() KeepMark {
	if r.state != kept {
		return KeepMark{}
	}
	return r.mark
}

// accountsFor reports whether the mark has ended for all the given files. One that was stored later has no such evidence.
func (r keepRow) accountsFor(files fileSet) bool { return files&^r.files == 0 }

func (r keepRow) write(version string) *indexWrite {
	b := table.AppendBool(binary.AppendUvarint([]byte{keepVersion}, uint64(r.mark.Since)), r.mark.Imported)
	return writeOf(table.Put(bucketKeeps, version, binary.AppendUvarint(binary.AppendUvarint(b, uint64(r.state)), uint64(r.files))))
}

// decodeKeepRow returns the zero row for a missing or invalid payload.
func decodeKeepRow(payload []byte) keepRow {
	d := table.Decoder{Rest: payload}
	d.Version(keepVersion)
	r := keepRow{mark: KeepMark{Since: int64(d.Uvarint()), Imported: d.Bool()}, state: keepState(d.Uvarint()), files: fileSet(d.Uvarint())}
	if d.Bad || r.state > handedOver {
		return keepRow{}
	}
	return r
}

func (s *snapshot) keepRow(version string) keepRow { return decodeKeepRow(s.get(bucketKeeps, version)) }

// filesOf returns the entries of a version's files.
func (s *snapshot) filesOf(version string) (files []Entry) {
	for _, suffix := range versionSuffixes {
		if e, err := decodeEntry(version+suffix, s.get(bucketObjects, version+suffix)); err == nil {
			files = append(files, e)
		}
	}
	return files
}

func fileSetOfEntries(files []Entry) (set fileSet) {
	for _, e := range files {
		set |= fileSetOf(e.Name[len(versionOf(e.Name)):])
	}
	return set
}

// followsEntries reports whether the removal of an entry can delete rows of a bucket.
func followsEntries(bucket string) bool { return bucket == bucketKeeps || bucket == bucketRechecks }

// updateKeeps calls apply, which makes the write w, and changes the rows that depend on w.
func (s *snapshot) updateKeeps(w *indexWrite, apply func() error) error {
	version := versionOf(w.name)
	isMarkedFile := w.bucket == bucketObjects && version != w.name && s.keepRow(version).state != unmarked
	if !isMarkedFile && w.bucket != bucketKeeps {
		return apply()
	}
	before := s.keptHashes(version)
	err := apply()
	if isMarkedFile && len(s.filesOf(version)) == 0 {
		err = errors.Join(err, s.write(table.Delete(bucketKeeps, version)))
	}
	if s.keepRow(version).state != kept {
		err = errors.Join(err, s.write(table.Delete(bucketRechecks, version)))
	}
	return errors.Join(err, s.toggleKeepSum(version, before^s.keptHashes(version)))
}

// keptHashes returns a version's part of Sum.Kept.
func (s *snapshot) keptHashes(version string) (sum uint64) {
	if s.keepRow(version).state == kept {
		for _, e := range s.filesOf(version) {
			sum ^= xxhash.Sum64String(e.Name)
		}
	}
	return sum
}

func (s *snapshot) toggleKeepSum(version string, change uint64) error {
	if change == 0 {
		return nil
	}
	partition := 0
	if place := s.file.partitions.partition; place != nil {
		partition, _ = place(version + versionSuffixes[0])
	}
	sum := s.keepSum(partition) ^ change
	return s.write(table.Change{Table: bucketKeepSums, Key: sumKey(partition), Value: binary.LittleEndian.AppendUint64(nil, sum), Delete: sum == 0})
}

func (s *snapshot) keepSum(partition int) uint64 {
	return decodeKeepSum(s.get(bucketKeepSums, sumKey(partition)))
}

func decodeKeepSum(payload []byte) uint64 {
	if len(payload) != 8 {
		return 0
	}
	return binary.LittleEndian.Uint64(payload)
}

// addKeepSums sets Sum.Kept in the sums of all partitions.
func (s *snapshot) addKeepSums(sums []Sum) {
	rows, _ := pageOf(s, bucketKeepSums, "", "", math.MaxInt, valueOnly(copyRow))
	for _, row := range rows {
		if p := int(binary.BigEndian.Uint16([]byte(row.Key))); p < len(sums) {
			sums[p].Kept = decodeKeepSum(row.Value)
		}
	}
}

func (s *snapshot) isEmpty(bucket string) bool {
	key, _ := s.cursor(bucket).seek(nil)
	return key == nil
}
