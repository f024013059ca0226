package peer

import (
	"context"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

// Peek implements route.Peers.
func (p *Peers) Peek(ctx context.Context, t target.Target) (*cacheapi.Object, error) {
	return p.peek(ctx, t, target.Target{}, anyCopy)
}

func anyCopy(*cacheapi.Object) bool { return true }

// PeekFormerHomes is like Peek, but searches the other regions that may have fetched t before this
// node became the coordinator for t.
func (p *Peers) PeekFormerHomes(ctx context.Context, t target.Target, o cacheapi.Options) (*cacheapi.Object, error) {
	return p.peekAt(ctx, cacheapi.Request{Target: t}, anyCopy, func() (near, far []string) { return nil, p.formerHomes(t, o.Searched) })
}

// formerHomes returns the nodes for PeekFormerHomes to query, omitting the region already searched.
// A query costs a round trip, so only regions that are likely to have fetched t are included, such as those
// that fetched for themselves while they were unreachable.
//
// A copy elsewhere can go unnoticed, so a file may be fetched a second time after a change of --fetch.
func (p *Peers) formerHomes(t target.Target, searched string) []string {
	view, partition := p.cfg.View(), ring.OfTarget(t)
	self, ok := p.self(view)
	if !ok || self.Fetch().FetchesOwnMisses() {
		return nil
	}
	var ids []string
	bypassed, precedes := p.cfg.Egress.BypassedWithin(t, historyWindow), true
	for _, region := range view.Next().Homes(partition) {
		precedes = precedes && region != p.cfg.Region
		if region == p.cfg.Region || region == searched {
			continue
		}
		for _, node := range p.regionCoordinators(view, region, partition) {
			state, shares := p.cfg.Egress.State(node, t), node.Fetch().FetchesForAll()
			replaced := precedes && (state == egress.Failing || state == egress.Slow)
			rerouted := shares && (replaced || bypassed)
			if p.cfg.Egress.IsFormerHome(region) || p.wasUnreachable(region) || rerouted {
				ids = append(ids, node.ID)
			}
		}
	}
	return ids
}

// PeekSame is like Peek, but accepts only a copy whose SHA-256 is sum.
func (p *Peers) PeekSame(ctx context.Context, t target.Target, sum [32]byte) (*cacheapi.Object, error) {
	return p.peek(ctx, t, target.Target{}, func(obj *cacheapi.Object) bool { return obj.SHA256 == sum })
}

// peek queries the nodes that may have t. lookup is as in cacheapi.Options.
func (p *Peers) peek(ctx context.Context, t, lookup target.Target, accept func(*cacheapi.Object) bool) (*cacheapi.Object, error) {
	return p.peekAt(ctx, cacheapi.Request{Target: t}, accept, func() (near, far []string) {
		if p.searchesAllRegions(t) {
			far = p.remoteHolders(t)
		}
		return p.holders(t, lookup), far
	})
}

// peekAt concurrently queries the selected nodes of this region (near) and of others (far). It
// returns the first acceptable copy of an immutable object, or the most recent copy of a document.
func (p *Peers) peekAt(ctx context.Context, req cacheapi.Request, accept func(*cacheapi.Object) bool, selectNodes func() (near, far []string)) (*cacheapi.Object, error) {
	near, far := selectNodes()
	t, start, ids := req.Target, time.Now(), slices.Concat(near, far)
	maxTimeout := peekTimeout
	if len(ids) > len(near) {
		maxTimeout = farPeekTimeout
	}
	results := make(chan *peekResult, len(ids))
	calls := make([]*peekResult, len(ids))
	for i, id := range ids {
		ctx, cancel := context.WithCancel(ctx)
		a := &peekResult{cancel: cancel}
		calls[i] = a
		go func() {
			timeout := peekTimeout
			if i >= len(near) {
				timeout = farPeekTimeout
			}
			a.obj, a.err = p.peekNode(ctx, id, req, timeout)
			if a.err == nil && i >= len(near) {
				a.obj.Source = cacheapi.Region
			}
			results <- a
		}()
	}
	var best *peekResult
	for range ids {
		a := <-results
		worse := a
		acceptable := a.err == nil && accept(a.obj)
		if acceptable && (best == nil || a.obj.Age < best.obj.Age) {
			best, worse = a, best
		}
		worse.discard()
		for _, other := range calls {
			if best != nil && other != best && t.Kind.Immutable() {
				other.cancel()
			}
		}
	}
	if best == nil && time.Since(start) > maxTimeout+suspendThreshold && ctx.Err() == nil {
		return p.peekAt(ctx, req, accept, selectNodes) // this process was suspended, and other nodes may have fetched t in the meantime
	}
	if best == nil {
		return nil, &cacheapi.Error{Reason: cacheapi.NotCached, Text: "no other node in the region has " + t.Describe()}
	}
	best.obj.Body = &cacheapi.ReleasingBody{ReadCloser: best.obj.Body, Done: best.cancel}
	return best.obj, nil
}

type peekResult struct {
	cancel context.CancelFunc
	obj    *cacheapi.Object
	err    error
}

// discard closes the body, if any, and cancels the call. It does nothing on a nil receiver.
func (a *peekResult) discard() {
	if a == nil {
		return
	}
	if a.err == nil {
		_ = a.obj.Body.Close()
	}
	a.cancel()
}

func (p *Peers) peekNode(ctx context.Context, id string, req cacheapi.Request, timeout time.Duration) (obj *cacheapi.Object, err error) {
	defer work.Recover(ctx, p.cfg.Logger, "peeking at a node", &err, "key", req.Target.String(), "peer", id)
	req.Mode, req.Hops = cacheapi.Peek, 1
	return p.cfg.Nodes.Get(ctx, id, req, wire.Options{First: timeout})
}

// holders returns the region's other usable nodes that may have t:
//   - the nodes ranked for t, and its recent replicas;
//   - if t is a tile needed to verify a forwarded lookup, that lookup's coordinators.
//
// A new process does not know the recent replicas, so it pads the list to maxPeeksAfterStart nodes.
func (p *Peers) holders(t, lookup target.Target) []string {
	view := p.cfg.View()
	if view == nil {
		return nil
	}
	partition, now := ring.OfTarget(t), time.Now()
	var ids []string
	add := func(m ring.Member) {
		isRegionPeer := m.Region == p.cfg.Region && m.ID != p.cfg.Self
		if isRegionPeer && !slices.Contains(ids, m.ID) && p.cfg.Nodes.Usable(m.ID) {
			ids = append(ids, m.ID)
		}
	}
	for _, table := range []*ring.Table{view.Next(), view.Current()} {
		for _, i := range table.Ranks(p.cfg.Region, partition) {
			add(table.Member(i))
		}
	}
	if lookup.Kind == target.SumdbLookup {
		for _, m := range p.regionCoordinators(view, p.cfg.Region, ring.OfTarget(lookup)) {
			add(m)
		}
	}
	past, incomplete := p.recentViews(now)
	for _, old := range past {
		for _, i := range old.Current().Replicas(p.cfg.Region, partition) {
			add(old.Member(i))
		}
	}
	for _, m := range view.Members() {
		if incomplete && len(ids) < maxPeeksAfterStart {
			add(m)
		}
	}
	return ids
}

// searchesAllRegions reports whether every miss of t looks in the other regions first. A read-only node cannot
// store what it fetches. A region that copies all others will receive their copy anyway, but one that fetches
// its own misses does not make its clients wait for that.
func (p *Peers) searchesAllRegions(t target.Target) bool {
	self, _ := p.self(p.cfg.View())
	copiesAll := t.Kind.Immutable() && p.cfg.Egress.SearchesAllRegions()
	return self.ReadOnly || (copiesAll && self.Fetch() != ring.FetchNearest)
}

// remoteHolders returns t's coordinators in the other regions.
func (p *Peers) remoteHolders(t target.Target) []string {
	view := p.cfg.View()
	var ids []string
	for _, region := range view.Next().Regions() {
		if region != p.cfg.Region {
			ids = append(ids, peersync.IDs(p.regionCoordinators(view, region, ring.OfTarget(t)))...)
		}
	}
	return ids
}
