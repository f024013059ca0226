// Package holdings finds a module's files on the nodes of all regions, and determines whether a node that is
// down may have a copy. It decides whether a majority of the nodes has confirmed an import, and refuses to
// publish a version that contradicts a copy that is not archived yet.
//
// It also detects conflicting copies across regions, but does not choose between them: package scrub does.
package holdings

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// completeHoldingsTimeout limits the wait for a node without which an import would fail.
const completeHoldingsTimeout = 10 * time.Second

// Conns calls other nodes. Its Conn fails immediately for a node that is not usable.
type Conns interface {
	fanout.Conns
	Get(ctx context.Context, id string, req cacheapi.Request, o wire.Options) (*cacheapi.Object, error)
}

// Cluster is a node's access to what the others store.
type Cluster struct {
	Peers      peersync.Cluster
	Conns      Conns
	JoinError  func() error
	Index      func(path string) (versions []string, ok bool)           // reads the module index
	Retracting func(ctx context.Context, path string) ([]string, error) // see recordlog.Log.Retracting
	Purges     purge.Versions
	Archives   bool // the node writes to an archive
	Logger     *slog.Logger

	caughtUp   atomic.Uint64 // the digest of a view; see WatchProgress
	publishing sync.Map      // the name of the zip of each running publication
}

// WasPurged reports whether the version of t has ever been purged.
func (c *Cluster) WasPurged(t target.Target) bool { return !c.Purges.Ordered(t.Module()).IsZero() }

// PurgeTime returns the time of m's last purge or lift, or zero.
func (c *Cluster) PurgeTime(m module.Version) time.Time { return c.Purges.Ordered(m) }

// Holdings implements the interface Cluster of node/fill.
func (c *Cluster) Holdings(ctx context.Context, complete bool, files ...target.Target) (map[string][]*ringmodv1.Holding, error) {
	req, timeout := &ringmodv1.StatRequest{Targets: sliceutil.Map(files, target.Target.String)}, regionInventoryTimeout
	if complete {
		timeout = completeHoldingsTimeout
	}
	var silent []string
	all := map[string][]*ringmodv1.Holding{}
	for _, result := range fanout.All(ctx, peersync.IDs(c.Peers.Others()), fanout.Call[*ringmodv1.StatResponse]{
		Conns: c.Conns, Timeout: timeout, Logger: c.Logger,
		Remote: fanout.Unary(ringmodv1.NewCacheServiceClient, ringmodv1.CacheServiceClient.Stat, req),
	}) {
		if holdings := result.Value.GetHoldings(); len(holdings) == len(files) {
			all[result.ID] = holdings
		} else {
			silent = append(silent, result.ID)
		}
	}
	if c.JoinError() != nil {
		silent = append(silent, "the nodes in --join")
	}
	if len(silent) == 0 || c.archiveDecides(files[0]) {
		return all, nil
	}
	return all, mayConflict(silent)
}

func mayConflict(silent []string) error {
	slices.Sort(silent)
	return &cacheapi.Error{Reason: cacheapi.Busy, Text: "cannot check that the cluster has no other content for this version: no response from " +
		textfmt.List(silent) + "; try again when all nodes are up, or remove lost ones with 'ringmod forget'"}
}

// MayHaveUnreachableCopy reports whether some node does not respond, unless the index shows that t's version was never stored.
func (c *Cluster) MayHaveUnreachableCopy(ctx context.Context, t target.Target) bool {
	if !c.MayBeStored(t) {
		return false
	}
	_, err := c.Holdings(ctx, false, t)
	return err != nil
}

// archiveDecides reports whether an archive settles conflicts, and no node is known to have stored t's version.
func (c *Cluster) archiveDecides(t target.Target) bool { return c.Archives && !c.MayBeStored(t) }

// MayBeStored reports whether the module index names t's version, or is unavailable.
func (c *Cluster) MayBeStored(t target.Target) bool {
	versions, ok := c.Indexed(t.Path)
	return !ok || slices.Contains(versions, t.Version)
}

// IsMissUncertain reports whether another replica may have t although this node lacks it. The index names only zips.
func (c *Cluster) IsMissUncertain(t target.Target) bool {
	return !c.IsCaughtUp() || c.MayBeStored(t)
}

// Peek opens another node's copy of t.
func (c *Cluster) Peek(ctx context.Context, node string, t target.Target) (*cacheapi.Object, error) {
	return c.Conns.Get(ctx, node, cacheapi.Request{Target: t, Mode: cacheapi.Peek, Hops: 1}, wire.Options{})
}
