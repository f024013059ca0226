package cluster

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const indexLimit = 5 * time.Second // for one node

// ModuleIndex returns a page of the module index: of any node, of our own region if one of these answers. Errors
// are *cache.Error.
func (c *Cluster) ModuleIndex(ctx context.Context, req *ringmodv1.ModuleIndexRequest) (*ringmodv1.ModuleIndexResponse, error) {
	err := errNoPeer
	for _, id := range c.nearest() {
		var resp *ringmodv1.ModuleIndexResponse
		if resp, err = c.indexAt(ctx, id, req); err == nil || ctx.Err() != nil {
			return resp, err
		}
		c.log.DebugContext(ctx, "asking another node for the module index", "peer", id, "err", err)
	}
	if trouble, ok := errors.AsType[*wire.PeerError](err); ok && trouble.Code == codes.Unimplemented {
		return nil, &cache.Error{Reason: cache.NotFound, Text: "the nodes are of a version that has no module index: upgrade them", Err: err}
	}
	return nil, &cache.Error{Reason: cache.Busy, Text: "no node has the module index now", Err: err}
}

func (c *Cluster) indexAt(ctx context.Context, id string, req *ringmodv1.ModuleIndexRequest) (*ringmodv1.ModuleIndexResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, indexLimit)
	defer cancel()
	conn, err := c.cfg.Conns.Conn(id)
	if err != nil {
		return nil, err
	}
	resp, err := ringmodv1.NewCacheServiceClient(conn).ModuleIndex(ctx, req)
	return resp, wire.FromStatus(err, id)
}
