package vulnsync

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/vulndb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Peek returns the snapshot if the cluster has one, copying it from a node if necessary. Unlike
// Snapshot, it never starts the first load from the sources. Errors wrap [vulndb.ErrNotLoaded],
// [vulndb.ErrUnavailable] or [vulndb.ErrDisabled].
func (f *Follower) Peek(ctx context.Context) (*vulndb.Snapshot, error) {
	if s := f.Current(); s != nil {
		return s, nil
	}
	peers := f.peeked.poll(ctx, f.cluster)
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
	peers := k.peeked.poll(ctx, k.cfg.Cluster)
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

// lastPoll shares a poll that does not count as use among the calls of one second.
type lastPoll struct {
	mu    sync.Mutex
	at    time.Time
	peers []peer
}

// poll returns the status of all other nodes. Callers must not modify the result.
func (l *lastPoll) poll(ctx context.Context, c Cluster) []peer {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.at) > failureTTL {
		l.peers = c.poll(context.WithoutCancel(ctx), true, &ringmodv1.GetVulnDBRequest{})
		l.at = time.Now()
	}
	return l.peers
}
