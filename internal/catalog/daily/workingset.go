package daily

import (
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	week           = 7
	maxWeeks       = 22
	maxCachedSizes = 4096
)

// WorkingSet returns that of this process's region, as of the last collection. It has only the
// files that were used on several days, because a file that is read once needs no room. It does no I/O.
func (k *Keeper) WorkingSet() *ringmodv1.WorkingSet { return k.workingSet(k.cfg.Peers.Region) }

func (k *Keeper) workingSet(region string) *ringmodv1.WorkingSet {
	records, now := k.current(), time.Now()
	today, began := dayOf(now), records.began(region, now)
	set := &ringmodv1.WorkingSet{History: durationpb.New(max(now.Sub(began), 0)), Bytes: k.sizes.of(records, region, today-week, today)}
	for first := today - week; len(set.GetWeeklyBytes()) < maxWeeks && !first.start().Before(began); first-- {
		set.WeeklyBytes = append(set.WeeklyBytes, k.sizes.of(records, region, first, first+week-1))
	}
	return set
}

// began returns the start of a region's history: its first use, because the idle days of a new cluster would look like
// growth. Without uses, it is the end of the first recorded day. A week without records, as after a jump of the clock, ends a history.
func (b book) began(region string, now time.Time) time.Time {
	var firstUse time.Time
	first := dayOf(now)
	for d := first; d >= first-week; d-- {
		r, recorded := b[key{d, region}]
		if recorded {
			first = d
		}
		if len(r.files) > 0 {
			firstUse = d.start().Add(time.Duration(r.firstUse) * time.Second)
		}
	}
	if firstUse.IsZero() {
		return (first + 1).start()
	}
	return firstUse
}

// sizeCache remembers the sizes of working sets.
type sizeCache struct {
	mu    sync.Mutex
	bytes map[uint64]uint64 // by the sum of the samples' digests
}

// of returns the bytes that a region used on at least two days, from the day first through the day last.
func (c *sizeCache) of(records book, region string, first, last day) uint64 {
	var digest uint64
	for d := first; d <= last; d++ {
		digest += records[key{d, region}].digest
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if bytes, ok := c.bytes[digest]; ok {
		return bytes
	}
	var days []sample
	for d := first; d <= last; d++ {
		days = append(days, records[key{d, region}].files)
	}
	if c.bytes == nil || len(c.bytes) >= maxCachedSizes {
		c.bytes = map[uint64]uint64{}
	}
	c.bytes[digest] = repeatedBytes(days)
	return c.bytes[digest]
}
