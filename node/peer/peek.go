package peer

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/egress"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/route"
	"github.com/ringmod/ringmod/ring"
)

// Peek implements route.Peers.
func (p *Peers) Peek(ctx context.Context, t target.Target) (*cache.Object, error) {
	return p.peek(ctx, t, anyCopy)
}

func anyCopy(*cache.Object) bool { return true }

// PeekFormerHomes is Peek in the other regions that may have fetched t before this node became its
// coordinator.
func (p *Peers) PeekFormerHomes(ctx context.Context, t target.Target) (*cache.Object, error) {
	return p.peekAt(ctx, t, nil, p.formerHomes(t, route.Searched(ctx)), anyCopy)
}

// formerHomes returns the nodes to ask in PeekFormerHomes. Each of them delays a fetch by a round
// trip, so regions that have had equal, working routes from the start do not ask each other.
func (p *Peers) formerHomes(t target.Target, searched string) []string {
	view, partition := p.cfg.View(), ring.OfTarget(t)
	self, ok := p.self(view)
	if !ok || self.Fetch() == ring.FetchLocal {
		return nil
	}
	var ids []string
	bypassed, precedes := p.cfg.Egress.BypassedWithin(t, warmTime), true
	for _, region := range view.Next().Homes(partition) {
		if precedes = precedes && region != p.cfg.Region; region == p.cfg.Region || region == searched {
			continue
		}
		for _, node := range p.leaders(view, region, partition) {
			state, shares := p.cfg.Egress.State(node, t), node.Fetch() == ring.FetchShared
			replaced := precedes && state == egress.Failing
			if state != egress.Slow && (p.cfg.Egress.IsFormerHome(region) || shares && (replaced || bypassed)) {
				ids = append(ids, node.ID)
			}
		}
	}
	return ids
}

// PeekSame is Peek for the bytes of that SHA-256.
func (p *Peers) PeekSame(ctx context.Context, t target.Target, sum [32]byte) (*cache.Object, error) {
	return p.peek(ctx, t, func(obj *cache.Object) bool { return obj.SHA256 == sum })
}

func (p *Peers) peek(ctx context.Context, t target.Target, wanted func(*cache.Object) bool) (*cache.Object, error) {
	return p.peekAt(ctx, t, p.holders(ctx, t), p.elsewhere(t), wanted)
}

// peekAt asks nodes of this region and of others concurrently.
func (p *Peers) peekAt(ctx context.Context, t target.Target, near, far []string, wanted func(*cache.Object) bool) (*cache.Object, error) {
	began, ids := time.Now(), slices.Concat(near, far)
	longest := peekLimit
	if len(ids) > len(near) {
		longest = farPeekLimit
	}
	answers := make(chan *answer, len(ids))
	asked := make([]*answer, len(ids))
	for i, id := range ids {
		ctx, cancel := context.WithCancel(ctx)
		a := &answer{cancel: cancel}
		asked[i] = a
		go func() {
			limit := peekLimit
			if i >= len(near) {
				limit = farPeekLimit
			}
			a.obj, a.err = p.look(ctx, id, t, limit)
			answers <- a
		}()
	}
	var best *answer
	for range ids {
		a := <-answers
		worse := a
		if a.err == nil && wanted(a.obj) && (best == nil || a.obj.Age < best.obj.Age) {
			best, worse = a, best
		}
		worse.drop()
		for _, other := range asked {
			if best != nil && other != best && t.Kind.Immutable() {
				other.cancel()
			}
		}
	}
	if best == nil && time.Since(began) > longest+asleep && ctx.Err() == nil {
		far = slices.Compact(slices.Sorted(slices.Values(slices.Concat(far, p.elsewhere(t)))))
		return p.peekAt(ctx, t, p.holders(ctx, t), far, wanted) // others have gone on meanwhile, and may have it by now
	}
	if best == nil {
		return nil, &cache.Error{Reason: cache.NotCached, Text: "no other node in the region has " + t.Describe()}
	}
	best.obj.Body = body{best.obj.Body, best.cancel}
	return best.obj, nil
}

// answer is that of one node.
type answer struct {
	cancel context.CancelFunc
	obj    *cache.Object
	err    error
}

// drop ends what is not wanted, if there is something.
func (a *answer) drop() {
	if a == nil {
		return
	}
	if a.err == nil {
		_ = a.obj.Body.Close()
	}
	a.cancel()
}

// look peeks at one node. A panic over what it sends is its answer.
func (p *Peers) look(ctx context.Context, id string, t target.Target, limit time.Duration) (obj *cache.Object, err error) {
	defer work.Recover(ctx, p.cfg.Logger, "peeking at a node", &err, "key", t.String(), "peer", id)
	return p.cfg.Nodes.Get(ctx, id, cache.Request{Target: t, Mode: cache.Peek, Hops: 1}, wire.Options{First: limit})
}

// holders returns the ids of the other usable nodes of the region that may have t: its
// ranks, those that were its replicas lately, and any while this process has not
// seen for itself which were. The tiles that prove a forwarded lookup are also at its coordinators.
func (p *Peers) holders(ctx context.Context, t target.Target) []string {
	view := p.cfg.View()
	if view == nil {
		return nil
	}
	partition, now := ring.OfTarget(t), time.Now()
	var ids []string
	add := func(m ring.Member) {
		if m.Region == p.cfg.Region && m.ID != p.cfg.Self && !slices.Contains(ids, m.ID) && p.cfg.Nodes.Usable(m.ID) {
			ids = append(ids, m.ID)
		}
	}
	for _, table := range []*ring.Table{view.Next(), view.Current()} {
		for _, i := range table.Ranks(p.cfg.Region, partition) {
			add(table.Member(i))
		}
	}
	if lookup, ok := route.LookupOf(ctx); ok {
		for _, m := range p.leaders(view, p.cfg.Region, ring.OfTarget(lookup)) {
			add(m)
		}
	}
	past, young := p.past(now)
	for _, old := range past {
		for _, i := range old.Current().Replicas(p.cfg.Region, partition) {
			add(old.Member(i))
		}
	}
	for _, m := range view.Members() {
		if young && len(ids) < maxYoung {
			add(m)
		}
	}
	return ids
}

// elsewhere returns the coordinators of t in those other regions that may have what this one
// lacks: all while this node can store nothing, else those that are back from being out of
// reach.
func (p *Peers) elsewhere(t target.Target) []string {
	view := p.cfg.View()
	if view == nil {
		return nil
	}
	self, _ := p.self(view)
	var ids []string
	for _, region := range view.Next().Regions() {
		if region == p.cfg.Region || !self.ReadOnly && !p.returned(region) {
			continue
		}
		for _, c := range p.leaders(view, region, ring.OfTarget(t)) {
			ids = append(ids, c.ID)
		}
	}
	return ids
}

// body ends the call with the body.
type body struct {
	io.ReadCloser

	cancel context.CancelFunc
}

func (b body) Close() error {
	defer b.cancel()
	return b.ReadCloser.Close()
}
