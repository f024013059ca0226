// Package catalog provides what the cluster-wide queries share: calling all nodes, and paging.
//
// Its subdirectories have the reports about the whole cluster: its versions (listing), their downloads
// (usage), licenses (licenses), and vulnerabilities and users (impact). Package api serves them over HTTP.
package catalog

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	// NodeTimeout limits the time for which a call to a node reports no [fanout.Progress].
	NodeTimeout = 2 * time.Second
	// skipFor is how long a node is not called after a timeout, so that it delays only one page.
	skipFor = 15 * time.Second
)

// Presence names the nodes that may exist although the view lacks them. *presence.Registry implements it.
type Presence interface{ Gaps() []*ringmodv1.Gap }

// Cluster is the set of nodes that a query covers. It is safe for concurrent use.
type Cluster struct {
	Self     string
	View     func() *ring.View
	Conns    fanout.Conns // should fail immediately for nodes that are known to be down
	Logger   *slog.Logger // may be nil
	Presence Presence     // may be nil

	skipped sync.Map // node ID to the time.Time until which it is skipped
}

// Nodes returns the IDs of the nodes that may store modules, including Self.
func (c *Cluster) Nodes() []string {
	return append([]string{c.Self}, peersync.IDs(peersync.Cluster{Self: c.Self, View: c.View}.Others())...)
}

type queryKey struct{}

// WithQuery returns a context for the steps of one query. A node that times out in one step is
// skipped by the following ones, even if they use another Cluster.
func WithQuery(ctx context.Context) context.Context {
	return context.WithValue(ctx, queryKey{}, new(sync.Map))
}

// All calls every node concurrently: local for this one, and remote for the others. It returns the
// successful results, and a gap for each other node.
func All[T any](ctx context.Context, c *Cluster, local func(context.Context) (T, error),
	remote func(context.Context, grpc.ClientConnInterface) (T, error),
) (results []fanout.Result[T], gaps []*ringmodv1.Gap) {
	timedOut, ok := ctx.Value(queryKey{}).(*sync.Map) // a set of node IDs
	if !ok {
		timedOut = new(sync.Map)
	}
	if c.Presence != nil {
		gaps = c.Presence.Gaps()
	}
	ids := slices.DeleteFunc(c.Nodes(), func(id string) bool {
		until, _ := c.skipped.Load(id)
		if until, ok := until.(time.Time); ok && time.Now().Before(until) {
			timedOut.Store(id, nil)
		}
		if _, ok := timedOut.Load(id); ok {
			gaps = append(gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_UNREACHABLE, Member: id})
			return true
		}
		return false
	})
	for r := range fanout.Stream(ctx, ids, fanout.Call[T]{
		Conns: c.Conns, Self: c.Self, Local: local, IdleTimeout: NodeTimeout, Logger: c.Logger,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (T, error) {
			return remote(ctx, conn)
		},
	}) {
		if r.Err == nil {
			results = append(results, r)
			continue
		}
		reason := ringmodv1.GapReason_GAP_REASON_UNREACHABLE
		if status.Code(r.Err) == codes.Unimplemented {
			reason = ringmodv1.GapReason_GAP_REASON_OLD_RELEASE
		} else if errors.Is(r.Err, work.ErrTimeout) {
			c.skipped.Store(r.ID, time.Now().Add(skipFor))
			timedOut.Store(r.ID, nil)
		}
		gaps = append(gaps, &ringmodv1.Gap{Reason: reason, Member: r.ID})
	}
	slices.SortFunc(results, func(a, b fanout.Result[T]) int { return strings.Compare(a.ID, b.ID) })
	return results, gaps
}
