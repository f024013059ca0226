package vulnsync

import (
	"context"
	"slices"

	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Peek returns the snapshot if the cluster has one, copying it from a node if necessary. Unlike
// Snapshot, it never starts the first load from the sources. Errors wrap [vulndb.ErrNotLoaded],
// [vulndb.ErrUnavailable] or [vulndb.ErrDisabled].
func (f *Follower) Peek(ctx context.Context) (*vulndb.Snapshot, error) {
	if s := f.Current(); s != nil {
		return s, nil
	}
	peers := f.cluster.peek(ctx, &f.peeked)
	switch {
	case slices.ContainsFunc(peers, hasSnapshot):
		return f.Snapshot(ctx)
	case allDisabled(peers):
		return nil, vulndb.ErrDisabled
	case !slices.ContainsFunc(peers, func(p peer) bool { return p.Err == nil }):
		return nil, errNoNode
	}
	return nil, absenceOf(peers)
}

// Peek is like [Follower.Peek].
func (k *Keeper) Peek(ctx context.Context) (*vulndb.Snapshot, error) {
	if k.cfg.Disabled || k.Current() != nil {
		return k.Snapshot(ctx)
	}
	peers := k.cfg.peek(ctx, &k.peeked)
	if slices.ContainsFunc(peers, hasSnapshot) {
		return k.Snapshot(ctx)
	}
	used := k.used.Load()
	self := peer{Value: &ringmodv1.VulnDBStatus{Used: used, Loading: used && k.loadFailure() == nil, HasSources: k.cfg.Fetch != nil}}
	return nil, absenceOf(append([]peer{self}, peers...))
}

func hasSnapshot(p peer) bool { return p.Value.GetVersion() != nil }

// absenceOf explains why none of the nodes has a snapshot.
func absenceOf(nodes []peer) error {
	var used, loading, hasSources bool
	for _, p := range nodes {
		used, loading, hasSources = used || p.Value.GetUsed(), loading || p.Value.GetLoading(), hasSources || p.Value.GetHasSources()
	}
	switch {
	case loading:
		return errLoading
	case used || !hasSources:
		return failureOf(hasSources)
	}
	return vulndb.ErrNotLoaded
}

// peek returns the status of all other nodes, without counting as a use of the database. The calls
// of one second share the result in memo, so callers must not modify it.
func (c Cluster) peek(ctx context.Context, memo *work.Memo[[]peer]) []peer {
	return memo.Get(failureTTL, func() []peer { return c.poll(context.WithoutCancel(ctx), true, &ringmodv1.GetVulnDBRequest{}) })
}
