package daily

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	shownDays = 30
	// keptDays has room for a few days that a wrong clock has added.
	keptDays = shownDays + 5
	// maxRegions limits the samples of a day.
	maxRegions = 128
	batchBytes = 512 << 10
)

// book is a member's records. It is immutable, so that reading, saving and sending it hold no lock.
type book map[key]record

// with returns the result of merging records into b.
func (b book) with(records []record) book {
	next := make(book, len(b))
	maps.Copy(next, b)
	for _, r := range records {
		merged := next[r.key].merge(r)
		merged.digest = digestOf(merged.encode())
		next[r.key] = merged
	}
	if len(next) > len(b) {
		next.trim(dayOf(time.Now()))
	}
	return next
}

// trim keeps the keptDays recorded days up to today, and as many after it. It counts days instead
// of measuring their age, so that a jump of the clock in either direction does not erase them.
func (b book) trim(today day) {
	regions := map[day][]string{}
	for k := range b {
		regions[k.day] = append(regions[k.day], k.region)
	}
	days := slices.Sorted(maps.Keys(regions))
	future, _ := slices.BinarySearch(days, today+1)
	for i, d := range days {
		isKept := i >= future-keptDays && i < future+keptDays
		slices.Sort(regions[d])
		for j, region := range regions[d] {
			if !isKept || j > maxRegions {
				delete(b, key{d, region})
			}
		}
	}
}

// digest changes whenever a record does.
func (b book) digest() (sum uint64) {
	for _, r := range b {
		sum += r.digest
	}
	return sum
}

func (b book) digests() []uint64 {
	all := make([]uint64, 0, len(b))
	for _, r := range b {
		all = append(all, r.digest)
	}
	return all
}

// batches yields the records whose digests are not among omit, newest first, in batches that fit a message.
func (b book) batches(omit []uint64) iter.Seq[[]*ringmodv1.DailyRecord] {
	return func(yield func([]*ringmodv1.DailyRecord) bool) {
		omit := slices.Sorted(slices.Values(omit))
		var batch []*ringmodv1.DailyRecord
		size := 0
		for _, k := range slices.SortedFunc(maps.Keys(b), newestFirst) {
			if _, known := slices.BinarySearch(omit, b[k].digest); known {
				continue
			}
			m := b[k].encode()
			if size += proto.Size(m); size > batchBytes {
				if !yield(batch) {
					return
				}
				batch, size = nil, proto.Size(m)
			}
			batch = append(batch, m)
		}
		if len(batch) > 0 {
			yield(batch)
		}
	}
}

func newestFirst(a, b key) int {
	return cmp.Or(cmp.Compare(b.day, a.day), cmp.Compare(a.region, b.region))
}
