package peer

import (
	"context"
	"errors"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/route"
	"github.com/ringmod/ringmod/ring"
)

func (p *Peers) failover() route.Failover { return route.Failover{Peers: p, Log: p.cfg.Logger} }

// failoverFor is like failover, for an operation that may leave a throttled proxy if a client waits for it.
func (p *Peers) failoverFor(o cacheapi.Options) route.Failover {
	f := p.failover()
	f.IsAwaited = func() bool { return o.May(purpose.LeaveThrottled) }
	return f
}

// errOwnTurn ends a failover when this node is the next coordinator to try.
var errOwnTurn = errors.New("this node is the next coordinator")

// FetchLookup is a sumdb.FetchFunc for checksum database lookups. It uses the
// coordinators, which search their regions, so that the cluster normally sends each lookup upstream once. It returns
// NotCached when this node should query the database itself.
func (p *Peers) FetchLookup(ctx context.Context, t target.Target, o cacheapi.Options) (data []byte, err error) {
	first := p.failover().First(t)
	searched := first.Far || (!first.Self && p.searchesFirst(t, o)) // a coordinator does not search other regions
	var found bool
	if searched {
		data, found = p.copyOf(ctx, t, o)
	}
	if found {
		return data, nil
	}
	err = p.failoverFor(o).Run(ctx, t, first, func(ctx context.Context, c route.Coordinator) (err error) {
		if c.Self {
			return errOwnTurn
		}
		data, err = p.forward(ctx, c.ID, t, o)
		return err
	})
	if err == nil {
		return data, nil
	}
	if reason := cacheapi.ReasonOf(err); reason.Missing() || reason == cacheapi.Busy {
		if !searched {
			data, found = p.copyOf(ctx, t, o)
		}
		if found {
			return data, nil
		}
		return nil, err
	}
	return nil, &cacheapi.Error{Reason: cacheapi.NotCached, Text: "no other node could serve " + t.Describe()}
}

// searchesFirst reports whether to search the region for a checksum database's file before its source is asked.
// Otherwise the search follows a failure, because it rarely finds a new file and costs more than fetching one.
func (p *Peers) searchesFirst(t target.Target, o cacheapi.Options) bool {
	self, ok := p.self(p.cfg.View())
	hasPoorRoute := !ok || p.preference(self, t) > shared || (p.cfg.AvoidsUpstream != nil && p.cfg.AvoidsUpstream())
	return hasPoorRoute || o.Import != nil || o.Relay
}

// forward sends a lookup to a coordinator with the priority in o. If a client starts to wait for
// a prefetched lookup, forward resends the lookup so that the coordinator raises its priority.
func (p *Peers) forward(ctx context.Context, id string, t target.Target, o cacheapi.Options) ([]byte, error) {
	send := func(ctx context.Context, why purpose.Purpose) ([]byte, error) {
		obj, err := p.Coordinate(ctx, id, cacheapi.Request{Target: t, Purpose: why, Mode: cacheapi.Coordinate, Hops: 1})
		return cacheapi.ReadAtMost(obj, err, upstream.Limit(t.Kind))
	}
	prefetchCtx, cancel := o.UntilClientWaits(ctx)
	defer cancel()
	if o.IsPrefetch() {
		data, err := send(prefetchCtx, purpose.Prefetch)
		rejected := cacheapi.ReasonOf(err) == cacheapi.NotCached // the coordinator has no capacity for prefetches
		resend := err != nil && (!o.IsPrefetch() || rejected)
		if !resend {
			return data, err
		}
	}
	return send(ctx, purpose.Client)
}

// CopiesBefore returns a source of checksum database files that tries the region's stored copies before
// the direct source; for a tile, normally only one. One proof needs many tiles, so a missing tile or tree head is requested from a
// coordinator only if this node should not or cannot reach the database itself.
func (p *Peers) CopiesBefore(direct sumdb.FetchFunc) sumdb.FetchFunc {
	return copies{p, direct}.fetchOrCopy
}

type copies struct {
	peers  *Peers
	direct sumdb.FetchFunc
}

// fetchOrCopy is like fetch, but uses another region's copy if the database is unavailable.
func (r copies) fetchOrCopy(ctx context.Context, t target.Target, o cacheapi.Options) (data []byte, err error) {
	if !t.Kind.Immutable() || o.Relay || o.Import != nil {
		return r.fetch(ctx, t, o)
	}
	return r.peers.failoverFor(o).ReadOrCopy(ctx, t, func(ctx context.Context) ([]byte, error) { return r.fetch(ctx, t, o) })
}

func (r copies) fetch(ctx context.Context, t target.Target, o cacheapi.Options) (data []byte, err error) {
	searchesLater, search := t.Kind == target.SumdbTile && !r.peers.searchesFirst(t, o), r.peers.copyOf
	if searchesLater {
		search = r.peers.likelyCopyOf
	}
	if t.Kind.Immutable() {
		if data, ok := search(ctx, t, o); ok {
			return data, nil
		}
	}
	if t.Kind == target.SumdbLookup || o.Relay || o.Import != nil {
		data, err = r.direct(ctx, t, o)
		mayPeek := !o.Relay && (o.Import == nil || t.Kind == target.SumdbTile)
		if cacheapi.ReasonOf(err) == cacheapi.NotCached && mayPeek { // offline, but another region may have imported it
			if obj, err := r.peers.peekAt(ctx, cacheapi.Request{Target: t}, anyCopy, func() (near, far []string) { return nil, r.peers.remoteHolders(t) }); err == nil {
				return cacheapi.ReadAtMost(obj, nil, upstream.Limit(t.Kind))
			}
		}
		return data, err
	}
	first := route.Coordinator{Self: true}
	if self, ok := r.peers.self(r.peers.cfg.View()); ok && r.peers.preference(self, t) > shared {
		first = r.peers.failover().First(t)
	}
	err = r.peers.failoverFor(o).Run(ctx, t, first, func(ctx context.Context, c route.Coordinator) (err error) {
		if c.Self {
			if data, err = r.direct(ctx, t, o); err == nil || !searchesLater {
				return err
			}
			var found bool
			if data, found = r.peers.copyOf(ctx, t, o); found {
				return nil
			}
			return err
		}
		obj, err := r.peers.Coordinate(ctx, c.ID, cacheapi.Request{Target: t, Mode: cacheapi.Coordinate, Hops: 1})
		data, err = cacheapi.ReadAtMost(obj, err, upstream.Limit(t.Kind))
		return err
	})
	return data, err
}

func (p *Peers) copyOf(ctx context.Context, t target.Target, o cacheapi.Options) ([]byte, bool) {
	obj, err := p.peek(ctx, t, o.Lookup, anyCopy)
	data, err := cacheapi.ReadAtMost(obj, err, upstream.Limit(t.Kind))
	return data, err == nil
}

// likelyCopyOf asks one node of the region for t: the coordinator of o.Lookup, which has just used its tiles, or else the first replica.
func (p *Peers) likelyCopyOf(ctx context.Context, t target.Target, o cacheapi.Options) ([]byte, bool) {
	placed := t
	if o.Lookup.Kind == target.SumdbLookup && !p.failover().First(o.Lookup).Far {
		placed = o.Lookup
	}
	nodes := p.ranked(p.cfg.View(), p.cfg.Region, ring.OfTarget(placed))
	if len(nodes) == 0 || nodes[0].ID == p.cfg.Self {
		return nil, false
	}
	obj, err := p.peekNode(ctx, nodes[0].ID, cacheapi.Request{Target: t}, peekTimeout)
	data, err := cacheapi.ReadAtMost(obj, err, upstream.Limit(t.Kind))
	return data, err == nil
}
