package vulnsync

import (
	"context"
	"slices"

	"github.com/ringmod/ringmod/internal/vulndb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Peek returns the snapshot if the cluster has one, copying it from a node if necessary. Unlike
// Snapshot, it never starts the first load from the sources. Errors wrap [vulndb.ErrNotLoaded],
// [vulndb.ErrUnavailable] or [vulndb.ErrDisabled].
func (f *Follower) Peek(ctx context.Context) (*vulndb.Snapshot, error) {
	if f.current.Load() != nil {
		return f.Snapshot(ctx)
	}
	peers := f.cluster.peek(ctx, &f.replica)
	switch {
	case slices.ContainsFunc(peers, hasSnapshot):
		return f.Snapshot(ctx)
	case f.Disabled():
		return nil, vulndb.ErrDisabled
	case !slices.ContainsFunc(peers, func(p peer) bool { return p.Err == nil }):
		return nil, errNoNode
	}
	return nil, absenceOf(peers)
}

// Peek is like [Follower.Peek].
func (u *Updater) Peek(ctx context.Context) (*vulndb.Snapshot, error) {
	if u.cfg.Disabled || u.Current() != nil {
		return u.Snapshot(ctx)
	}
	peers := u.cfg.peek(ctx, &u.replica)
	if slices.ContainsFunc(peers, hasSnapshot) {
		return u.Snapshot(ctx)
	}
	used := u.used.Load()
	self := peer{Value: &ringmodv1.VulnDBStatus{Used: used, Loading: used && u.loadFailure() == nil, HasSources: u.hasSources()}}
	return nil, absenceOf(append([]peer{self}, peers...))
}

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

// peek polls the other nodes until one has a snapshot, without counting as a use of the database. The
// calls of one second share the result, so callers must not modify it.
func (c Cluster) peek(ctx context.Context, r *replica) []peer {
	return r.peeked.Get(failureTTL, func() []peer {
		peers := c.poll(context.WithoutCancel(ctx), c.Nodes(), &ringmodv1.GetVulnDBRequest{}, hasSnapshot)
		r.note(peers, c.Members())
		return peers
	})
}
