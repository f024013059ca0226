package route

import (
	"context"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
)

// Prefetch makes coordinator c fetch t at low priority and waits for the result, unless the region
// already has a copy. It does not fail over.
func (r *Routes) Prefetch(ctx context.Context, t target.Target, c Coordinator) error {
	if obj, err := r.Peers.Peek(ctx, t); err == nil {
		return obj.Body.Close()
	}
	obj, err := r.Peers.Coordinate(ctx, c.ID, cache.Request{
		Target: t, Mode: cache.Coordinate, Hops: 1, Refresh: r.Jobs.Orders.Latest(t.Path).Number, Whole: true, Ahead: true,
	})
	r.Jobs.Metrics.Forwarded(err)
	if err != nil {
		return err
	}
	return obj.Body.Close()
}
