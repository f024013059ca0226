package cluster

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Three attempts of 3 s fit into a webhook's 10 s deadline. Each is longer than the 2 s that a node
// waits for its peers to confirm the refresh.
const (
	refreshAttempts = 3
	refreshTimeout  = 3 * time.Second // per node
)

// Refresh sends a refresh order to one node, preferably in this region. That node relays it.
func (c *Cluster) Refresh(ctx context.Context, s refresh.Subject) error {
	nodes := c.nearest()
	req := &ringmodv1.RefreshRequest{Subject: &ringmodv1.RefreshRequest_Prefix{Prefix: s.Path}}
	_, err := fanout.Any(ctx, nodes[:min(refreshAttempts, len(nodes))], fanout.Call[*ringmodv1.RefreshResponse]{
		Conns: c.cfg.Conns, Timeout: refreshTimeout, Hedge: true, Logger: c.log,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, id string) (*ringmodv1.RefreshResponse, error) {
			resp, err := ringmodv1.NewAdminServiceClient(conn).Refresh(ctx, req)
			return resp, c.callError(ctx, "Refresh", id, err)
		},
	})
	return err
}
