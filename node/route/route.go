// Package route chooses where a node gets an object that it does not have.
//
// A node first looks for copies in its region, and then tries the object's coordinators, which may
// include the node itself. A coordinator tries its disk, its region, the object's former home
// regions, the archive and upstream. Nodes that agree on the first coordinator therefore share one
// upstream request per object.
//
// Package peer orders the coordinators. Failover decides when to try the next one, and when to look for a copy in
// the other regions instead.
package route

import (
	"context"
	"log/slog"
	"slices"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/jobs"
)

// Source fetches module files from outside the cluster. Errors are *cacheapi.Error.
type Source interface {
	// Fetch opens a module file. The caller must close the body. A truncated body yields an error.
	Fetch(ctx context.Context, t target.Target, v upstream.Validators, o cacheapi.Options) (*upstream.Response, error)
	// Offline reports whether there is no upstream.
	Offline() bool
}

// Peers selects and calls the other nodes of the cluster.
type Peers interface {
	// Peek returns a stored copy of t from another node of the region, the newest one if t is mutable.
	// It waits only briefly, so an error does not prove that there is no copy.
	Peek(ctx context.Context, t target.Target) (*cacheapi.Object, error)
	// Coordinators returns the usable nodes that may fetch t from upstream, best first. They can
	// include this node.
	Coordinators(t target.Target) []Coordinator
	// Coordinate sends req to a node. A *cacheapi.Error is that node's response, with the node's ID as
	// Source unless it came from upstream. Any other error is a failure of the node or the network.
	Coordinate(ctx context.Context, id string, req cacheapi.Request) (*cacheapi.Object, error)
	// Answers reports whether a node passes an immediate health check.
	Answers(ctx context.Context, id string) bool
	// PeekFormerHomes is like Peek, but searches the other regions that may have fetched t earlier.
	PeekFormerHomes(ctx context.Context, t target.Target, o cacheapi.Options) (*cacheapi.Object, error)
	// HasOtherMirror reports whether source is a proxy and this region uses different proxies.
	HasOtherMirror(source string) bool
	Usable(id string) bool
	// Regions returns nil unless the cluster has other regions.
	Regions() Regions
}

// Coordinator is a node that may fetch from upstream.
type Coordinator struct {
	ID      string
	Region  string // empty for this node's region
	Self    bool   // it is this node
	Far     bool   // it is in another region
	Full    bool   // its disk is read-only
	Failing bool   // it has reported that it cannot reach upstream
}

// Routes holds the sources from which a node fetches objects.
type Routes struct {
	Upstream Source
	Archive  Archive // may be nil
	Peers    Peers   // nil without a cluster
	Jobs     *jobs.Jobs
	Log      *slog.Logger
}

// MayFill reports whether a request in mode m may start a fetch.
func MayFill(m cacheapi.Mode) bool { return m == cacheapi.AllowFill || m == cacheapi.Coordinate }

// MayForward reports whether req may be passed on to a coordinator. Requests from nodes may not,
// which prevents loops.
func MayForward(req cacheapi.Request) bool { return req.Mode == cacheapi.AllowFill && req.Hops == 0 }

// First returns the coordinator to try first for req.
func (r *Routes) First(req cacheapi.Request) Coordinator {
	if !MayForward(req) {
		return Coordinator{Self: true}
	}
	return r.Failover().First(req.Target)
}

// FirstInRegion returns the first coordinator of t in this region.
func (r *Routes) FirstInRegion(t target.Target) Coordinator {
	if r.Peers != nil {
		for _, c := range r.Peers.Coordinators(t) {
			if !c.Far {
				return c
			}
		}
	}
	return Coordinator{Self: true}
}

// Failover returns the failover policy for this node's fills.
func (r *Routes) Failover() Failover {
	return Failover{Peers: r.Peers, NoSource: !r.HasSource(), Offline: r.Upstream.Offline(), OnFailure: r.Jobs.Metrics.Takeovers.Inc, Log: r.Log}
}

// HasWritablePeer reports whether another node can fetch t and store it.
func (r *Routes) HasWritablePeer(t target.Target) bool {
	return r.Peers != nil && slices.ContainsFunc(r.Peers.Coordinators(t), func(c Coordinator) bool { return !c.Self && !c.Full })
}

// HasSource reports whether this node has an upstream or an archive.
func (r *Routes) HasSource() bool { return r.Archive != nil || !r.Upstream.Offline() }

// Isolated reports whether this node has no upstream, archive or peers, and so can serve only
// cached objects.
func (r *Routes) Isolated() bool { return !r.HasSource() && r.Peers == nil }
