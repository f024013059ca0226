package daemon

import (
	"context"
	"slices"

	"github.com/ringmod/ringmod/internal/cache/call"
	"github.com/ringmod/ringmod/internal/cluster/health"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// cannotRefetch reports whether a module is lost together with its last replica.
func (b *base) cannotRefetch() bool { return b.upstream.Offline() && b.writableArchive() == "" }

// guardRemoval keeps the nodes that are down in the cluster for as long as others cannot replace them.
func (n *NodeRole) guardRemoval(r replication) {
	// A full node evicts other objects than its partners, and a pull fails together with its source.
	isBehind := func() bool {
		return n.cannotRefetch() && (!n.disk.HasRoom() || r.copies.Receiving() && n.node.Fills() == 0)
	}
	n.run(func(ctx context.Context) error {
		return n.holdings.WatchProgress(ctx, n.members.Up, r.comparer.Progress, isBehind)
	})
	call.SettingsOf(n.Membership).MayForget = func(ctx context.Context, node ring.Member) bool {
		if !n.cannotRefetch() {
			return !slices.Contains(n.patterns.OnlyOn(n.members.Members()), node.ID)
		}
		status, err := n.admin.Status(ctx, &ringmodv1.StatusRequest{})
		return err == nil && health.MayForget(status, node)
	}
}
