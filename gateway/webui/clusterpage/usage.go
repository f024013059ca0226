package clusterpage

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// The counts take a scan of all download records, so they are reused for a hundred times as long as that took, within these limits.
	minUsageTTL, maxUsageTTL = 5 * time.Second, 10 * time.Minute
	usageCostFactor          = 100

	usageTimeout = time.Minute
	usageWait    = 300 * time.Millisecond // a later update of the page shows a slower result
)

// recentUsage caches the counts of the last 30 days.
type recentUsage struct {
	fetch func(context.Context) (coverage.Result[*ringmodv1.UsageResponse], error)
	memo  work.Memo[timedUsage]
}

type timedUsage struct {
	counts *ringmodv1.UsageResponse // nil after a failure
	took   time.Duration
}

// get returns the counts, or nil if they are unknown.
func (u *recentUsage) get(ctx context.Context) *ringmodv1.UsageResponse {
	last, _ := u.memo.Last()
	ttl := min(max(usageCostFactor*last.took, minUsageTTL), maxUsageTTL)
	work.AwaitFor(ctx, u.memo.Refresh(ttl, func() timedUsage {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), usageTimeout)
		defer cancel()
		start := time.Now()
		result, err := u.fetch(ctx)
		if err != nil {
			return timedUsage{}
		}
		counts, _ := result.Partial() // the page says if it is partial
		return timedUsage{counts, time.Since(start)}
	}), usageWait)
	last, _ = u.memo.Last()
	return last.counts
}
