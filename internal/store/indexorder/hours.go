package indexorder

import (
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/changes"
)

// hoursTable has the sum of each hour that has entries. It is valid while the changes.Summary of
// the same name is:
//
//	hour(4 bytes, big-endian) → versions(varint) sum(uvarint)
//	summary = counted versions(varint) latest(varint)
const hoursTable = "order-hours"

// HourSum summarizes the entries of one hour, so that two nodes can compare them.
type HourSum struct {
	Versions int
	Sum      uint64
}

// Hours has the sums of the hours since 1970 that have entries.
type Hours map[uint32]HourSum

func hourOf(t int64) uint32 { return uint32(t / time.Hour.Microseconds()) }

func hourKey(hour uint32) string { return string(binary.BigEndian.AppendUint32(nil, hour)) }

// Count adds an entry to the sum of its hour if delta is 1, or removes it if delta is -1.
func (hours Hours) Count(e Entry, delta int) {
	h := hours[hourOf(e.Time)]
	h.Versions += delta
	h.Sum ^= xxhash.Sum64String(e.Version) * uint64(e.Time|1)
	hours[hourOf(e.Time)] = h
	if h == (HourSum{}) {
		delete(hours, hourOf(e.Time))
	}
}

// Versions returns the number of entries.
func (hours Hours) Versions() (n int) {
	for _, h := range hours {
		n += h.Versions
	}
	return n
}

func (h HourSum) change(hour uint32) table.Change {
	if h.Versions == 0 {
		return table.Delete(hoursTable, hourKey(hour))
	}
	return table.Put(hoursTable, hourKey(hour), binary.AppendUvarint(binary.AppendVarint(nil, int64(h.Versions)), h.Sum))
}

func decodeHour(value []byte) HourSum {
	d := table.Decoder{Rest: value}
	return HourSum{int(d.Varint()), d.Uvarint()}
}

// Totals describes a whole index.
type Totals struct {
	Hours   Hours
	Latest  int64     // the time of the last entry
	Counted time.Time // when the totals were last computed from all entries
}

func (t Totals) encode(versions int) []byte {
	return binary.AppendVarint(binary.AppendVarint(table.AppendTime(nil, t.Counted), int64(versions)), t.Latest)
}

func decodeTotals(value []byte) (t Totals, versions int) {
	d := table.Decoder{Rest: value}
	t.Counted, versions, t.Latest = d.Time(), int(d.Varint()), d.Varint()
	return t, versions
}

func readHours(db table.DB) (Hours, error) {
	hours := Hours{}
	for from := ""; ; {
		rows, next, err := db.Scan(hoursTable, from, 8*batchSize)
		for _, row := range rows {
			if len(row.Key) == 4 {
				hours[binary.BigEndian.Uint32([]byte(row.Key))] = decodeHour(row.Value)
			}
		}
		if from = next; from == "" {
			return hours, err
		}
	}
}

// LoadTotals returns the stored totals, and whether they are valid. It must not overlap with Put.
func LoadTotals(db table.DB) (Totals, bool) {
	value, _, err := changes.Summary{DB: db, Name: hoursTable}.Get()
	if err != nil || value == nil {
		return Totals{}, false
	}
	t, versions := decodeTotals(value)
	t.Hours, err = readHours(db)
	return t, err == nil && t.Hours.Versions() == versions // a corrupt row is omitted
}

// SaveTotals stores totals, which Put then keeps current. It must not overlap with Put.
func SaveTotals(db table.DB, t Totals) error {
	summary := changes.Summary{DB: db, Name: hoursTable}
	if err := summary.Reset(); err != nil {
		return err
	}
	_, put, err := summary.Get()
	if err != nil {
		return err
	}
	old, err := readHours(db)
	if err != nil {
		return err
	}
	var writes []table.Change
	for _, hour := range slices.Compact(slices.Sorted(slices.Values(slices.AppendSeq(slices.Collect(maps.Keys(old)), maps.Keys(t.Hours))))) {
		if old[hour] != t.Hours[hour] {
			writes = append(writes, t.Hours[hour].change(hour))
		}
	}
	return table.ApplyInBatches(db, append(writes, put(t.encode(t.Hours.Versions()))))
}

// totalsAfter returns the changes that add the difference of a write to the stored totals, if there are any.
func totalsAfter(db table.DB, difference Totals) (writes []table.Change, err error) {
	value, put, err := changes.Summary{DB: db, Name: hoursTable}.Get()
	if err != nil || value == nil {
		return nil, err
	}
	for hour, d := range difference.Hours {
		values, err := db.Get(hoursTable, hourKey(hour))
		if err != nil {
			return nil, err
		}
		h := decodeHour(values[0])
		writes = append(writes, HourSum{h.Versions + d.Versions, h.Sum ^ d.Sum}.change(hour))
	}
	t, versions := decodeTotals(value)
	t.Latest = max(t.Latest, difference.Latest)
	return append(writes, put(t.encode(versions+difference.Hours.Versions()))), nil
}
