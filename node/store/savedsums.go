package store

import (
	"encoding/binary"
	"time"

	"github.com/ringmod/ringmod/internal/table/codec"
)

// Close saves the partition sums in one row, so that the next start need not count them. The row
// is valid only while its transaction is the last one.
//
//	sums = 1 transaction(uvarint) counted { objects(uvarint) bytes(uvarint) high(uvarint) low(uvarint) }
const (
	sumsTable, sumsKey = "partition-sums", "sums"
	sumsVersion        = 1
	// maxSumsAge limits how long restarts preserve a sum that a corrupt entry has made wrong.
	maxSumsAge = 7 * 24 * time.Hour
)

// saveSums stores the sums, unless they are unknown or quick to count. No other write may be running.
func (f *indexFile) saveSums() error {
	s := &f.partitions
	// If keys were missing, the next count confirms that they have been written.
	if s.partition == nil || !s.counted.Load() || s.lacked || f.total.Load().objects <= scanPage {
		return nil
	}
	var last int
	if err := f.view(func(view *snapshot) error { last = view.tx.ID(); return nil }); err != nil {
		return err
	}
	s.mu.Lock()
	b := codec.AppendTime(binary.AppendUvarint([]byte{sumsVersion}, uint64(last+1)), s.countedAt)
	for _, sum := range s.sums {
		for _, n := range []uint64{uint64(sum.Objects), uint64(sum.Bytes), sum.High, sum.Low} {
			b = binary.AppendUvarint(b, n)
		}
	}
	s.mu.Unlock()
	return f.apply([]*indexWrite{{bucket: sumsTable, name: sumsKey, value: seal(sumsTable, sumsKey, b)}})
}

// loadSums completes the initial count if the last transaction saved the sums.
func (f *indexFile) loadSums(view *snapshot) {
	s := &f.partitions
	if s.partition == nil || !view.has(sumsTable) {
		return
	}
	d := codec.Decoder{Rest: view.get(sumsTable, sumsKey)}
	d.Version(sumsVersion)
	transaction, countedAt := d.Uvarint(), d.Time()
	var sums []Sum
	for !d.Bad && len(d.Rest) > 0 {
		sums = append(sums, Sum{int64(d.Uvarint()), int64(d.Uvarint()), d.Uvarint(), d.Uvarint()})
	}
	if !d.Bad && transaction == uint64(view.tx.ID()) && time.Since(countedAt).Abs() < maxSumsAge {
		s.sums, s.countedAt = sums, countedAt
		s.counted.Store(true)
	}
}
