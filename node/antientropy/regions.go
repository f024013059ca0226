package antientropy

import (
	"context"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// regionsPlan returns the plan for copying all regions, which depends on the nodes that are reachable.
// It has no heirs. covered is false if some region has no reachable replica of a partition.
func (c *Comparer) regionsPlan(view *ring.View) (p *plan, covered bool) {
	p = newPlan(view, c.cfg.Self, c.cfg.Region)
	p.leaving, p.heirs = false, nil
	me, _ := view.Find(c.cfg.Self)
	reachable := make(map[string]bool)
	for _, m := range view.Members() {
		reachable[m.ID] = m.ID == c.cfg.Self || c.cfg.Nodes.Usable(m.ID)
	}
	isReachable := func(i ring.Index) bool { return reachable[view.Member(i).ID] }
	regions := slices.DeleteFunc(slices.Clone(view.Current().Regions()), func(region string) bool { return region == c.cfg.Region })
	covered = len(regions) > 0 || time.Since(c.mem.started) > startupGrace // a new node may not know them yet
	for part := range ring.Partition(ring.Partitions) {
		replicas := view.Next().Replicas(c.cfg.Region, part)
		first := slices.IndexFunc(replicas, func(i ring.Index) bool { return isReachable(i) && !view.Member(i).ReadOnly })
		if !p.owned[part] || first >= 0 && replicas[first] != me {
			continue
		}
		for _, region := range regions {
			current := view.Current().Replicas(region, part)
			covered = covered && slices.ContainsFunc(current, isReachable)
			addPartition(p.partners, view, part, me, current, view.Next().Replicas(region, part))
		}
	}
	return p, covered
}

// isRemote reports whether a node is in another region.
func (p *plan) isRemote(id string) bool {
	i, in := p.view.Find(id)
	return in && p.view.Member(i).Region != p.region
}

// pull copies an object, within the limits for copying all regions if they apply.
func (r *round) pull(ctx context.Context, t target.Target, sum [32]byte, w *want) (bool, error) {
	if r.cfg.Regions == nil {
		return r.cfg.Pulls.Pull(ctx, t, sum, w.holder)
	}
	remote := r.plan.isRemote(w.holder)
	pulled, err := r.cfg.Regions.Limit(ctx, w.size, remote, func() (bool, error) { return r.cfg.Pulls.Pull(ctx, t, sum, w.holder) })
	if pulled && remote {
		r.imported.Store(true)
	}
	return pulled, err
}

// finishRegionsRound reports the result of a round, and has the region's other replicas pull the new objects.
func (r *round) finishRegionsRound(ctx context.Context, covered bool) {
	full := r.skippedForRoom.Load() && !r.imported.Load() || !r.cfg.Store.HasRoom() // reservations may have hidden some room
	r.cfg.Regions.EndRound(r.now, covered && !r.partnerSkipped && !r.trimmed && ctx.Err() == nil, full)
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	for id := range r.plan.partners {
		if conn, err := r.cfg.Nodes.Conn(id); err == nil && r.imported.Load() && !r.plan.isRemote(id) && r.cfg.Nodes.Usable(id) {
			_, _ = ringmodv1.NewPeerServiceClient(conn).Digests(ctx, &ringmodv1.DigestsRequest{Caller: r.cfg.Self, Unannounced: true}) // or else its next round does
		}
	}
}

// inFlight returns the number of concurrent calls, where local applies within a region.
func (c *Comparer) inFlight(local int) int {
	if c.cfg.Regions != nil {
		return copyConcurrency
	}
	return local
}
