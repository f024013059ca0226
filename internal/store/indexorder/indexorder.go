// Package indexorder stores the module index: module versions in order of first caching.
//
// It uses two tables. Times are 8 bytes, big-endian:
//
//	first: version → time
//	order: time version → empty
//
// A row of the table "order" is valid only if the table "first" has the same time, so a corrupt or
// stale row never lists a version twice.
package indexorder

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store/table"
)

const (
	timesTable = "first"
	orderTable = "order"

	timeSize  = 8
	batchSize = 256 // versions per transaction
)

// Entry records when the cluster first had a module version.
type Entry struct {
	Version string // MODULE@VERSION
	Time    int64  // Unix microseconds
}

func encodeTime(t int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(t)) }

func orderKey(e Entry) string { return string(encodeTime(e.Time)) + e.Version }

// timeOf returns the time at the start of a key. A key that is too short is padded with zeros.
func timeOf(key string) int64 {
	return int64(binary.BigEndian.Uint64([]byte(key + strings.Repeat("\x00", timeSize))))
}

// Times returns the time of each version, or 0 if it is unknown.
func Times(db table.DB, versions ...string) ([]int64, error) {
	values, err := db.Get(timesTable, versions...)
	if err != nil {
		return nil, err
	}
	times := make([]int64, len(values))
	for i, value := range values {
		if len(value) == timeSize {
			times[i] = int64(binary.BigEndian.Uint64(value))
		}
	}
	return times, nil
}

func storedTimes(db table.DB, entries []Entry) ([]int64, error) {
	return Times(db, sliceutil.Map(entries, func(e Entry) string { return e.Version })...)
}

// Scan returns up to limit entries in time order, starting at the given time. next is the time at
// which to continue, or 0 at the end. Entries with equal times are returned together, so limit must
// exceed their number. A version whose time changes during the call may be omitted.
func Scan(db table.DB, from int64, limit int) (entries []Entry, next int64, err error) {
	rows, nextKey, err := db.Scan(orderTable, string(encodeTime(max(0, from))), limit)
	if err != nil {
		return nil, 0, err
	}
	var listed []Entry
	for _, row := range rows {
		if len(row.Key) > timeSize {
			listed = append(listed, Entry{Version: row.Key[timeSize:], Time: timeOf(row.Key)})
		}
	}
	times, err := storedTimes(db, listed)
	if err != nil {
		return nil, 0, err
	}
	next = timeOf(nextKey)
	for i, e := range listed {
		if e.Time == times[i] && e.Time != next {
			entries = append(entries, e)
		}
	}
	return entries, next, nil
}

// Put stores or replaces the entries' times. Versions must be distinct, and calls must not overlap.
func Put(db table.DB, entries ...Entry) error {
	for _, e := range entries {
		if e.Time <= 0 || e.Time == math.MaxInt64 {
			return fmt.Errorf("invalid time %d for %s", e.Time, e.Version)
		}
	}
	for batch := range slices.Chunk(entries, batchSize) {
		if err := putBatch(db, batch); err != nil {
			return err
		}
	}
	return nil
}

func putBatch(db table.DB, entries []Entry) error {
	old, err := storedTimes(db, entries)
	if err != nil {
		return err
	}
	var changes []table.Change
	difference := Totals{Hours: Hours{}}
	for i, e := range entries {
		difference.Hours.Count(e, 1)
		difference.Latest = max(difference.Latest, e.Time)
		if old[i] != 0 {
			difference.Hours.Count(Entry{e.Version, old[i]}, -1)
		}
		changes = append(changes, table.Put(orderTable, orderKey(e), nil), table.Put(timesTable, e.Version, encodeTime(e.Time)))
		if old[i] != 0 && old[i] != e.Time {
			changes = append(changes, table.Delete(orderTable, orderKey(Entry{e.Version, old[i]})))
		}
	}
	totals, err := totalsAfter(db, difference)
	if err != nil {
		return err
	}
	return db.Apply(append(changes, totals...)...)
}

// Versions returns the indexed versions of the module path, without the "path@" prefix.
func Versions(db table.DB, path string) ([]string, error) {
	return table.Suffixes(db, timesTable, path+"@")
}

// HasModuleBelow reports whether the index can be read and has a module whose path starts with path and a slash.
func HasModuleBelow(db table.DB, path string) bool {
	rows, _, _ := db.Scan(timesTable, path+"/", 1)
	return len(rows) > 0 && strings.HasPrefix(rows[0].Key, path+"/")
}

// ModulesBelow returns up to limit modules whose paths start with path and a slash. It reads one row for each.
func ModulesBelow(db table.DB, path string, limit int) (modules []string) {
	for from := path + "/"; len(modules) < limit; {
		rows, _, _ := db.Scan(timesTable, from, 1)
		if len(rows) == 0 || !strings.HasPrefix(rows[0].Key, path+"/") {
			break
		}
		module, _, _ := strings.Cut(rows[0].Key, "@")
		modules, from = append(modules, module), module+"@\xff"
	}
	return modules
}
