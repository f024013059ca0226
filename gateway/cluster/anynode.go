package cluster

import (
	"context"

	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/rpc/wire"
)

// nearest returns the IDs of the usable nodes, those in the local region first. It returns nil if
// Config.Conns is not set.
func (c *Cluster) nearest() []string {
	if c.cfg.Conns == nil {
		return nil
	}
	return peersync.IDs(peersync.Nearest(c.cfg.View.View(), c.cfg.Region, c.cfg.Peers.Usable))
}

// callError converts a gRPC error from the given node with wire.FromStatus. It logs the error only
// at debug level, because callers can fail over.
func (c *Cluster) callError(ctx context.Context, method, id string, err error) error {
	if err = wire.FromStatus(err, id); err != nil {
		c.log.DebugContext(ctx, "request to node failed", "method", method, "peer", id, "err", err)
	}
	return err
}
