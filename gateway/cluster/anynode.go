package cluster

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"google.golang.org/grpc/codes"

	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/ring"
)

// nearest returns the usable nodes, starting with the local region.
func (c *Cluster) nearest() (ids []string) {
	view := c.cfg.View.View()
	if view == nil || c.cfg.Conns == nil {
		return nil
	}
	nodes := slices.DeleteFunc(slices.Clone(view.Members()), func(m ring.Member) bool { return !c.cfg.Peers.Usable(m.ID) })
	far := func(m ring.Member) int {
		if m.Region == c.cfg.Region {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(nodes, func(a, b ring.Member) int { return cmp.Compare(far(a), far(b)) })
	for _, m := range nodes {
		ids = append(ids, m.ID)
	}
	return ids
}

// callError converts and logs the gRPC error, if any, of a call that another node could take over.
func (c *Cluster) callError(ctx context.Context, method, id string, err error) error {
	if err = wire.FromStatus(err, id); err != nil {
		c.log.DebugContext(ctx, "request to node failed", "method", method, "peer", id, "err", err)
	}
	return err
}

// isUnimplemented reports whether a node runs a release that lacks the method.
func isUnimplemented(err error) bool {
	peer, ok := errors.AsType[*wire.PeerError](err)
	return ok && peer.Code == codes.Unimplemented
}
