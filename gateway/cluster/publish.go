package cluster

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	publishRetryFor   = time.Minute // how long to keep retrying after every node has failed once
	publishRetryDelay = 200 * time.Millisecond
)

// Publish sends a version to a node, with failover. Publishing the same content twice is harmless.
func (c *Cluster) Publish(ctx context.Context, m module.Version, zip io.ReaderAt, size int64) (*ringmodv1.PublishResponse, error) {
	for failed := (time.Time{}); ; {
		resp, err := c.publishOnce(ctx, m, zip, size)
		if _, responded := errors.AsType[*cacheapi.Error](err); err == nil || responded || ctx.Err() != nil {
			return resp, err
		}
		if failed.IsZero() {
			failed = time.Now()
		}
		if time.Since(failed) > publishRetryFor {
			return nil, err
		}
		_ = work.Sleep(ctx, publishRetryDelay)
	}
}

// publishOnce tries each node until one accepts or rejects the version. There is no timeout per
// node, because an upload may take minutes.
func (c *Cluster) publishOnce(ctx context.Context, m module.Version, zip io.ReaderAt, size int64) (*ringmodv1.PublishResponse, error) {
	return fanout.Any(ctx, c.publishers(m), fanout.Call[*ringmodv1.PublishResponse]{
		Conns: c.cfg.Conns, Logger: c.log,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, id string) (*ringmodv1.PublishResponse, error) {
			if err := privacy.NodeCheck(c.cfg.CheckPublisher).Run(ctx, id, m.Path); err != nil {
				return nil, err
			}
			resp, err := wire.Publish(ctx, conn, m, io.NewSectionReader(zip, 0, size))
			return resp, c.callError(ctx, "Publish", id, err)
		},
		Final: func(err error) bool {
			rejected, ok := errors.AsType[*cacheapi.Error](err)
			return ok && rejected.Reason != cacheapi.Internal && !errors.Is(err, privacy.ErrOtherNode)
		},
	})
}

// publishers returns the usable nodes, starting with the version's replicas in the local region.
// This spreads versions over the nodes, and sends uploads of one version to the same node.
func (c *Cluster) publishers(m module.Version) []string {
	nodes := c.nearest()
	t, err := target.ForVersion(m, target.Zip)
	if err != nil {
		return nodes
	}
	view := c.cfg.View.View()
	ranks := view.Next().Ranks(c.cfg.Region, ring.OfTarget(t))
	rank := func(id string) int {
		i, known := view.Find(id)
		if rank := slices.Index(ranks, i); known && rank >= 0 {
			return rank
		}
		return len(ranks)
	}
	slices.SortStableFunc(nodes, func(a, b string) int { return cmp.Compare(rank(a), rank(b)) })
	return nodes
}
