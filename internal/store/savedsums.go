package store

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/ringmod/ringmod/internal/store/table"
)

// A transaction saves the sums that it changes, so that no start has to count them, even after a
// crash. sumsTable has a row for each partition, whose number is the key (2 bytes, big endian):
//
//	sum = objects(uvarint) bytes(uvarint) high(uvarint) low(uvarint)
//
// The rows are valid only if keySummed in bucketState names the last transaction:
//
//	summed = id(uvarint) partitions(uvarint)
const (
	sumsTable = "partition-sums"
	keySummed = "summed"
)

func sumKey(partition int) string {
	return string(binary.BigEndian.AppendUint16(nil, uint16(partition)))
}

// savesSums reports whether the sums are known, reliable and worth saving.
func (f *indexFile) savesSums() bool {
	s := &f.partitions
	return s.partition != nil && s.counted.Load() && !s.suspect.Load() && f.total.Load().objects > scanPage
}

// saveSums writes the sums as they are after deltas, if enabled is set. Otherwise, the transaction
// makes the saved ones invalid.
func (f *indexFile) saveSums(tx *snapshot, enabled bool, deltas []sumDelta) error {
	s := &f.partitions
	if !enabled || s.suspect.Load() {
		return nil
	}
	changed, partitions := s.unsaved(deltas)
	writes := []table.Change{table.Put(bucketState, keySummed, binary.AppendUvarint(binary.AppendUvarint(nil, uint64(tx.tx.ID())), uint64(partitions)))}
	for _, p := range slices.Sorted(maps.Keys(changed)) {
		sum, value := changed[p], []byte(nil)
		for _, n := range []uint64{uint64(sum.Objects), uint64(sum.Bytes), sum.High, sum.Low} {
			value = binary.AppendUvarint(value, n)
		}
		writes = append(writes, table.Put(sumsTable, sumKey(p), value))
	}
	return tx.write(writes...)
}

// unsaved returns the sums after deltas that differ from the saved ones, and the number of partitions.
func (s *partitionSums) unsaved(deltas []sumDelta) (changed map[int]Sum, partitions int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	changed, partitions = map[int]Sum{}, len(s.sums)
	for p := 0; !s.saved && p < partitions; p++ {
		changed[p] = s.sums[p]
	}
	for _, m := range deltas {
		if m.partition < 0 {
			continue
		}
		for ; partitions <= m.partition; partitions++ {
			changed[partitions] = Sum{}
		}
		sum, ok := changed[m.partition]
		if !ok {
			sum = s.sums[m.partition]
		}
		changed[m.partition] = sum.minus(m.sub).plus(m.add)
	}
	return changed, partitions
}

// loadSums completes the initial count if the last transaction saved the sums.
func (f *indexFile) loadSums(view *snapshot) {
	s := &f.partitions
	d := table.Decoder{Rest: view.get(bucketState, keySummed)}
	transaction, partitions := d.Uvarint(), d.Uvarint()
	if s.partition == nil || d.Bad || transaction != uint64(view.tx.ID()) || !view.has(sumsTable) {
		return
	}
	var sums []Sum
	for p := range int(partitions) {
		d.Rest = view.get(sumsTable, sumKey(p))
		sums = append(sums, Sum{Objects: int64(d.Uvarint()), Bytes: int64(d.Uvarint()), High: d.Uvarint(), Low: d.Uvarint()})
		if d.Bad {
			return
		}
	}
	s.sums, s.saved = sums, true
	s.counted.Store(true)
}
