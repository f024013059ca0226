package node

import (
	"context"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/completion"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/route"
)

// This file serves the requests that must not make a private version permanent, and completes the node's own modules with them. See package completion.

// A checksum record takes a request, and usually one for a tile.
const recordCost = 2

// CompleteVersions fetches the missing .mod files, .info files and lists of stored zips until ctx is done.
func (n *Node) CompleteVersions(ctx context.Context) error {
	renewed := make(chan struct{})
	go func() {
		defer close(renewed)
		n.renewProvisional(ctx)
	}()
	n.incomplete.Run(ctx)
	<-renewed
	return nil
}

// Backlog returns the number of versions and modules that wait for CompleteVersions.
func (n *Node) Backlog() int { return n.incomplete.Backlog() }

// Postponed returns the number of versions and modules that CompleteVersions has failed on, and will try again.
func (n *Node) Postponed() int { return n.incomplete.Postponed() }

// renewProvisional queues the provisional copies whose tags may have moved, until ctx ends.
func (n *Node) renewProvisional(ctx context.Context) {
	defer work.Recover(ctx, n.cfg.Logger, "renewing provisional copies", nil)
	for changed := n.cfg.Refreshes.Changed(); n.cfg.DocumentIndex != nil && work.Await(ctx, changed); {
		changed = n.cfg.Refreshes.Changed()
		if n.cfg.DocumentIndex.Load(ctx) == nil {
			n.incomplete.Keep(ctx, n.documents.OutdatedCopies(ctx, n.cfg.DocumentIndex.Provisional()))
		}
	}
}

// getUnrequested serves a request that must not make a private version permanent.
func (n *Node) getUnrequested(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	t, mayFill := req.Target, route.MayFill(req.Mode) && !n.routes.Isolated()
	switch {
	case t.IsProvisional() && mayFill:
		return n.documents.GetProvisional(ctx, req)
	case !t.Kind.Immutable() && t.Kind != target.Query && mayFill && req.Purpose.May(purpose.AcceptOldCopy):
		return n.documents.GetSaved(ctx, req)
	case !t.Kind.Immutable():
		return n.documents.DespiteOutage(ctx, req, n.documents.Get)
	}
	switch {
	case !mayFill || n.has(t):
		return n.getImmutable(ctx, req)
	case req.Mode == cacheapi.AllowFill && n.documents.IsMovable(ctx, t):
		return n.getMovable(ctx, req)
	case !req.Purpose.May(purpose.SkipPacer):
		return n.fillInTurn(ctx, req)
	}
	return n.getImmutable(ctx, req)
}

func (n *Node) has(t target.Target) bool {
	_, err := n.copyOf(t)
	return err == nil
}

// getMovable returns a private file if a client has made it permanent, or else its provisional copy.
func (n *Node) getMovable(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	if n.routes.Peers != nil {
		if obj, err := n.routes.Peers.Peek(ctx, req.Target); err == nil {
			return obj, nil
		}
	}
	return n.documents.OrProvisional(n.documents.GetProvisional)(ctx, req)
}

// fillInTurn fills a file once its coordinator's Pacer allows that. No fill runs before, so no client waits for that turn.
func (n *Node) fillInTurn(ctx context.Context, req cacheapi.Request) (obj *cacheapi.Object, err error) {
	err = n.routes.Failover().Run(ctx, req.Target, n.routes.First(req), func(ctx context.Context, c route.Coordinator) (err error) {
		switch {
		case c.Self:
			obj, err = n.coordinateInTurn(ctx, req)
			return err
		case !route.MayForward(req):
			return route.ErrStop
		case c.Far && cacheapi.Discard(n.routes.Peers.Peek(ctx, req.Target)) == nil: // c would search only its own region
			return nil
		}
		return cacheapi.Discard(n.routes.RequestFor(ctx, req, c))
	})
	if err != nil || obj != nil {
		return obj, err
	}
	return n.fills.Get(ctx, req) // copies the other node's
}

func (n *Node) coordinateInTurn(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	t := req.Target
	release, err := n.turns.Lock(ctx, t.String())
	if err != nil {
		return nil, err
	}
	defer release()
	if !n.has(t) && !n.cfg.Source.Offline() {
		cost, isDownloaded := 1, n.documents.IsDownloaded(ctx, t)
		if t.Kind == target.Mod && !isDownloaded && len(n.cfg.Databases) > 0 {
			cost += recordCost
		}
		if err := n.cfg.Pacer.Wait(ctx, t.Path, cost, isDownloaded); err != nil {
			return nil, err
		}
	}
	req.Mode = cacheapi.Coordinate
	return n.getImmutable(ctx, req)
}

// paceLookup waits for the turn of a background request for a checksum record.
func (n *Node) paceLookup(ctx context.Context, req cacheapi.Request) error {
	if req.Purpose.May(purpose.SkipPacer) || req.Target.Kind != target.SumdbLookup || n.cfg.Source.Offline() {
		return nil
	}
	return n.cfg.Pacer.Wait(ctx, req.Target.Path, recordCost, false)
}

// completer implements incomplete.Node and, for one item, completion.Holdings.
type completer struct {
	*Node

	item completion.Item
}

func (c completer) Holdings(item completion.Item) completion.Holdings { return completer{c.Node, item} }

func (c completer) Has(ctx context.Context, t target.Target) bool {
	return c.has(t) || (c.documents.IsMovable(ctx, t) && c.documents.HasProvisional(ctx, t.Module()))
}

func (c completer) Saved(ctx context.Context, t target.Target) ([]byte, error) {
	return c.documents.Saved(ctx, t, c.item.Version)
}

func (c completer) Fetch(ctx context.Context, item completion.Item, t target.Target) error {
	if err := c.cfg.Purges.Wait(ctx); err != nil {
		return err
	}
	if err := c.cfg.Purges.Check(t.String()); err != nil {
		return err
	}
	req := cacheapi.Request{Target: t, Purpose: purpose.Completion}
	switch {
	case c.cfg.Usage().ReadOnly:
		return fault.Disk(store.ErrReadOnly)
	case t.IsProvisional():
		return c.documents.FetchProvisional(ctx, req)
	case !t.Kind.Immutable():
		return c.documents.Keep(ctx, req)
	case t.Version != item.Version && c.isInRegion(ctx, t):
		return nil
	}
	return cacheapi.Discard(c.getUnrequested(ctx, req))
}

// isInRegion reports whether the first other node of this region for t has it.
func (c completer) isInRegion(ctx context.Context, t target.Target) bool {
	first := c.routes.FirstInRegion(t)
	return !first.Self && c.cfg.Regions != nil && cacheapi.Discard(c.cfg.Regions.Peek(ctx, first.ID, t)) == nil
}

func (c completer) Archive(ctx context.Context, path string) { c.documents.Archive(ctx, path) }

func (c completer) Coordinates(zip target.Target) bool { return c.routes.FirstInRegion(zip).Self }

func (c completer) IsPrivate(t target.Target) bool { return c.files.IsPrivate(t) }
