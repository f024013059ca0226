package cluster

import (
	"context"
	"math/rand/v2"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/ring"
)

// tryLane makes the first call of a search for a small object without the contexts, timers and
// goroutines that failover and hedging need, which cost more than a hit itself. It returns either
// the object, or the call for the search to continue, if it missed or is due to be hedged.
func (c *Cluster) tryLane(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, firstCall) {
	view := c.cfg.View.View()
	if view == nil || ctx.Err() != nil || !wire.CanUseLane(req, wire.Options{}) || c.hotVersions.get(req.Target) > 0 {
		return nil, firstCall{}
	}
	own, _ := c.selector.group(view, c.cfg.Region, ring.OfTarget(req.Target))
	if len(own.ranks) == 0 {
		return nil, firstCall{}
	}
	n := own.readers(0, rand.IntN)[0]
	r := c.cfg.Peers.TryLane(ctx, n.id, req, hedgeDelay(n))
	if r.Object != nil {
		c.budget.earn()
		c.hotVersions.record(req.Target, r.Fanout)
		c.outages.end(n.id)
		c.endOutage()
	}
	return r.Object, firstCall{n.id, r.Started}
}

// firstCall is a call that tryLane has left to the search. The zero value is none.
type firstCall struct {
	node string
	sent *wire.LaneRequest // nil if the node has no usable lane
}

// sentTo returns the request if it was sent to the given node, and otherwise nil.
func (f firstCall) sentTo(id string) *wire.LaneRequest {
	if f.node != id {
		return nil
	}
	return f.sent
}
