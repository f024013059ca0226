package holdings

import (
	"context"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	"github.com/ringmod/ringmod/node/antientropy"
	"github.com/ringmod/ringmod/ring"
)

// maxPause is the longest that a process may be frozen before it assumes that it has missed objects.
const maxPause = 10 * time.Second

// IsCaughtUp reports whether this node has all that the other replicas have, including those that are down.
func (c *Cluster) IsCaughtUp() bool { return c.caughtUp.Load() == c.Peers.View().Digest() }

// WatchProgress keeps IsCaughtUp current until ctx ends. It becomes true only while all nodes of the region are up,
// and stays true after a failure unless the placement changes or a node returns, which may have missed objects.
func (c *Cluster) WatchProgress(ctx context.Context, isUp func(id string) bool, progress func() (antientropy.Progress, bool), isBehind func() bool) error {
	var tracker peersync.Tracker
	passes := task.Periodic(ctx, "replication-progress")
	for last := time.Now(); work.Sleep(ctx, time.Second) == nil; last = time.Now() {
		digest := c.Peers.View().Digest()
		region := sliceutil.Filter(c.Peers.Others(), func(m ring.Member) bool { return m.Region == c.Peers.Region })
		up := sliceutil.Filter(region, func(m ring.Member) bool { return isUp(m.ID) })
		switch p, known := progress(); {
		case len(tracker.Returned(up)) > 0, time.Since(last) > maxPause:
			c.caughtUp.Store(0)
		case len(up) < len(region):
		case p.Partitions > 0 || isBehind():
			c.caughtUp.Store(0)
		case known && !slices.ContainsFunc(up, func(m ring.Member) bool { return !c.Peers.Nodes.Usable(m.ID) }):
			c.caughtUp.Store(digest)
		}
		passes.Succeeded()
	}
	return nil
}
