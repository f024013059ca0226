package usage

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store/table"
)

const (
	rowFormat     = 1
	secondsPerDay = 24 * 60 * 60
	// MaxReaders limits the readers of one version. The least recent ones are dropped.
	MaxReaders = 500
)

// day counts UTC days since the Unix epoch.
type day int64

func dayOf(t time.Time) day { return day(t.Unix() / secondsPerDay) }

func (d day) time() time.Time { return time.Unix(int64(d)*secondsPerDay, 0).UTC() }

func (d day) expired(today day) bool { return d <= today-RetentionDays }

// reader is a client and the last day on which it downloaded a version.
type reader struct {
	name string
	last day
}

// normalize keeps the latest unexpired day of each name, and at most MaxReaders names. The result
// is sorted by day, newest first, then by name. It does not depend on the order of the input, so
// replicas converge.
func normalize(readers []reader, today day) []reader {
	slices.SortFunc(readers, func(a, b reader) int { return cmp.Or(cmp.Compare(b.last, a.last), cmp.Compare(a.name, b.name)) })
	readers = sliceutil.UniqueBy(readers, func(r reader) string { return r.name })
	readers = slices.DeleteFunc(readers, func(r reader) bool { return r.last.expired(today) })
	return readers[:min(len(readers), MaxReaders)]
}

// encodeRow returns the format byte, followed by the day (varint) and name of each reader.
func encodeRow(readers []reader) []byte {
	b := []byte{rowFormat}
	for _, r := range readers {
		b = table.AppendText(binary.AppendVarint(b, int64(r.last)), r.name)
	}
	return b
}

// decodeRow returns the unexpired readers of a row, or nil if the row is invalid.
func decodeRow(value []byte, today day) []reader {
	d := table.Decoder{Rest: value}
	d.Version(rowFormat)
	var readers []reader
	for len(d.Rest) > 0 {
		// A day is in the future if the clock was set back after the row was written.
		if r := (reader{last: min(day(d.Varint()), today), name: d.Text()}); !r.last.expired(today) {
			readers = append(readers, r)
		}
	}
	if d.Bad {
		return nil
	}
	return readers
}
