package cluster

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const indexTimeout = 5 * time.Second // per node

// ModuleIndex returns an index page from any node. Errors are *cacheapi.Error unless ctx is done.
func (c *Cluster) ModuleIndex(ctx context.Context, req *ringmodv1.ModuleIndexRequest) (*ringmodv1.ModuleIndexResponse, error) {
	resp, err := fanout.Any(ctx, c.nearest(), fanout.Call[*ringmodv1.ModuleIndexResponse]{
		Conns: c.cfg.Conns, Timeout: indexTimeout, Hedge: true, Logger: c.log,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, id string) (*ringmodv1.ModuleIndexResponse, error) {
			resp, err := ringmodv1.NewCacheServiceClient(conn).ModuleIndex(ctx, req)
			return resp, c.callError(ctx, "ModuleIndex", id, err)
		},
	})
	if err == nil || ctx.Err() != nil {
		return resp, err
	}
	return nil, &cacheapi.Error{Reason: cacheapi.Busy, Text: "no node can serve the module index", Err: err}
}
