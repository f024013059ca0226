package cluster

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc/codes"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	publishFor   = time.Minute // nodes are tried once more, from when all have failed
	publishPause = 200 * time.Millisecond
)

// Publish has a node publish a version: another one when that dies, which is harmless, as the same
// content may come twice.
func (c *Cluster) Publish(ctx context.Context, m module.Version, zip io.ReaderAt, size int64) (*ringmodv1.PublishResponse, error) {
	for failed := (time.Time{}); ; {
		resp, err := c.publishOnce(ctx, m, zip, size)
		if _, said := errors.AsType[*cache.Error](err); err == nil || said || ctx.Err() != nil {
			return resp, err
		}
		if failed.IsZero() {
			failed = time.Now()
		}
		if time.Since(failed) > publishFor {
			return nil, err
		}
		_ = work.Sleep(ctx, publishPause)
	}
}

// publishOnce asks one node after the other, until one says what becomes of the version.
func (c *Cluster) publishOnce(ctx context.Context, m module.Version, zip io.ReaderAt, size int64) (resp *ringmodv1.PublishResponse, err error) {
	nodes, old := c.publishers(m), 0
	err = errNoPeer
	for _, id := range nodes {
		resp, err = c.publishAt(ctx, id, m, io.NewSectionReader(zip, 0, size))
		if said, ok := errors.AsType[*cache.Error](err); err == nil || ctx.Err() != nil || ok && said.Reason != cache.Internal {
			return resp, err
		}
		if trouble, ok := errors.AsType[*wire.PeerError](err); ok && trouble.Code == codes.Unimplemented {
			old++
		}
		c.log.DebugContext(ctx, "asking another node to publish", "peer", id, "module", m.Path, "err", err)
	}
	if old > 0 && old == len(nodes) {
		err = errOldNodes
	}
	return nil, err
}

// publishers returns the nodes that can be called, those of our own region that keep the version first: uploads
// of many versions come to many nodes, and those of one version take turns at one.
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

var errOldNodes = &cache.Error{Reason: cache.Denied, Text: "the nodes are of a version that cannot publish: upgrade them"}

func (c *Cluster) publishAt(ctx context.Context, id string, m module.Version, zip io.Reader) (*ringmodv1.PublishResponse, error) {
	conn, err := c.cfg.Conns.Conn(id)
	if err != nil {
		return nil, err
	}
	resp, err := wire.Publish(ctx, conn, m, zip)
	return resp, wire.FromStatus(err, id)
}
