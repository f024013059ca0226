package store

import (
	"context"
	"math"
	"time"
)

// retainedSize is a measurement of Usage.Retained.
type retainedSize struct {
	bytes, weeklyGrowth int64
	diskUsed            int64 // after the pass that measured it
}

// retainedTally adds up the versions that an eviction pass visits.
type retainedTally struct {
	now         time.Time
	byIdleWeeks [4]int64 // bytes of the classes above Public; the last includes all older ones
	publicInUse bool
}

func (t *retainedTally) add(v *version) {
	weeks := min(max(0, int(t.now.Sub(v.used)/(7*24*time.Hour))), len(t.byIdleWeeks)-1)
	if v.class > Public {
		t.byIdleWeeks[weeks] += v.bytes
	}
	if v.class == Public && weeks == 0 {
		t.publicInUse = true
	}
}

func (t *retainedTally) result(diskUsed int64) *retainedSize {
	r := &retainedSize{diskUsed: diskUsed}
	if idle := t.byIdleWeeks; t.publicInUse { // otherwise they displace nothing
		r.bytes = idle[1] + idle[2] + idle[3]
		r.weeklyGrowth = min(idle[1], idle[2]) // a single import is not growth
	}
	return r
}

// measureRetained makes a pass without evicting, because a disk that fills up with private versions
// evicts modules in use from its first real pass on. It needs as much change as lies between two real passes.
func (d *Disk) measureRetained(ctx context.Context) {
	used, limit := d.usedBytes(), d.budget.capacity()
	due := used > limit/3
	if last := d.retained.Load(); last != nil {
		due = math.Abs(float64(used-last.diskUsed)) > (highWatermark-lowWatermark)*float64(limit)
	}
	if due && d.ReadOnly() == nil {
		_, _, _ = d.coldest(ctx, 0) // after an error, it is still due
	}
}
