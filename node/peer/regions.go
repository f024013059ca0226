package peer

import (
	"cmp"
	"context"
	"slices"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/route"
	"github.com/ringmod/ringmod/ring"
)

// Regions returns what this node knows about the other regions, or nil if there are none.
func (p *Peers) Regions() route.Regions {
	if !slices.ContainsFunc(p.cfg.View().Members(), func(m ring.Member) bool { return m.Region != p.cfg.Region }) {
		return nil
	}
	return regions{p}
}

// regions implements route.Regions.
type regions struct{ peers *Peers }

func (r regions) FetchesOwnMisses() bool { return r.peers.mode(r.peers.cfg.View()).FetchesOwnMisses() }

func (r regions) IsSourceUnavailable(t target.Target) bool {
	first := r.peers.failover().First(t)
	return first.Failing || (!first.Far && r.peers.cfg.Egress.IsPaused(t))
}

func (r regions) Peek(ctx context.Context, t target.Target) (*cacheapi.Object, error) {
	return r.peek(ctx, cacheapi.Request{Target: t})
}

func (r regions) HasCopy(ctx context.Context, t target.Target) bool {
	return cacheapi.Discard(r.peek(ctx, cacheapi.Request{Target: t, OmitZip: true})) == nil
}

func (r regions) peek(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	return r.peers.peekAt(ctx, req, anyCopy, func() (near, far []string) {
		return r.peers.holders(req.Target, target.Target{}), r.peers.remoteHolders(req.Target)
	})
}

func (r regions) Compare(id string, t target.Target) int {
	view := r.peers.cfg.View()
	i, ok := view.Find(id)
	if !ok {
		return 0
	}
	order, theirs, own := view.Next().RegionOrder(ring.OfTarget(t)), view.Member(i).Region, r.peers.cfg.Region
	return cmp.Or(cmp.Compare(slices.Index(order, theirs), slices.Index(order, own)), cmp.Compare(theirs, own)) // a region that is leaving has no rank
}

func (r regions) AllFixCommits() bool {
	return !slices.ContainsFunc(r.peers.cfg.View().Members(), func(m ring.Member) bool { return !m.Has(ring.FixesCommits) })
}

func (r regions) Proxies(c route.Coordinator) []string {
	view, id := r.peers.cfg.View(), c.ID
	if c.Self {
		id = r.peers.cfg.Self
	}
	i, ok := view.Find(id)
	if !ok {
		return nil
	}
	return r.peers.cfg.Egress.Proxies(view.Member(i))
}
