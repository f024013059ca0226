package daemon

import (
	"context"
	"io"
	"slices"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/localnode"
	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/gateway/edge"
	"github.com/ringmod/ringmod/gateway/fallback"
	"github.com/ringmod/ringmod/gateway/report"
	"github.com/ringmod/ringmod/gateway/webui/storedfiles"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/controlplane/lockout"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/vulndb/vulnsync"
	"github.com/ringmod/ringmod/node/admin"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// nodeClient lets a gateway call nodes in the same way whether or not its process also runs a node.
type nodeClient struct {
	cluster  *cluster.Cluster // routes module requests
	cache    gateway.Cache
	fallback *fallback.Cache // nil if the gateway does not use upstream itself
	edge     *edge.Cache     // nil without --disk-cache
	vulnDB   vulnDBSource
	reportTo report.Nodes // nil if the local node collects the gateway's report

	local []string // the ID of the node in this process, if any
	peers peersync.Cluster
	conns fanout.Conns
	// preferred returns the nodes to try, in order, for a query that any node can serve.
	preferred func() []string
	// reachable returns the number of nodes that cache can use.
	reachable func() int

	index   gateway.Index
	refresh func(context.Context, refresh.Subject) error
	publish func(ctx context.Context, m module.Version, zip io.ReaderAt, size int64) (*ringmodv1.PublishResponse, error)
	// peek reads an object from one node, without marking it as recently used for eviction.
	peek func(ctx context.Context, id string, req cacheapi.Request) (*cacheapi.Object, error)
}

// remoteNodeClient returns the nodeClient for a gateway whose process runs no node.
func (b *base) remoteNodeClient() *nodeClient {
	direct := b.newFallback()
	routing := b.newRouting(b.conns, direct)
	b.routing = routing
	vulnDB := vulnsync.NewFollower(b.vulnDBCluster())
	b.run("vulndb", vulnDB.Run)
	b.run("vulndb-notice", b.noticeNodes(vulnDB.Notice))
	return &nodeClient{
		cluster:   routing,
		cache:     fallback.Throttled{Nodes: routing, Hosts: b.hosts},
		fallback:  direct,
		vulnDB:    vulnDB,
		reportTo:  b.conns,
		peers:     b.peers,
		conns:     b.conns,
		preferred: b.peers.UsableIDs,
		reachable: routing.Reachable,
		index:     routing.ModuleIndex,
		refresh:   routing.Refresh,
		publish:   routing.Publish,
		peek:      b.peekRemote,
	}
}

// localNodeClient returns the nodeClient for a gateway that shares its process with n.
func (b *base) localNodeClient(n *NodeRole) *nodeClient {
	nodes := n.allConns()
	routing := b.newRouting(nodes, nil)
	cache := localnode.Cache{Node: n.node, Members: b.Membership, Cluster: routing, HasSettings: func() bool { return b.settings.Ready() == nil }}
	return &nodeClient{
		cluster:   routing,
		cache:     cache,
		vulnDB:    n.vulnDB,
		peers:     b.peers,
		conns:     nodes,
		preferred: func() []string { return []string{b.ID} },
		reachable: cache.Reachable,
		local:     []string{b.ID},
		index:     n.modules.ModuleIndex,
		refresh: func(ctx context.Context, s refresh.Subject) error {
			_, err := n.admin.Refresh(ctx, &ringmodv1.RefreshRequest{Subject: &ringmodv1.RefreshRequest_Prefix{Prefix: s.Path}})
			return err
		},
		publish: func(ctx context.Context, m module.Version, zip io.ReaderAt, size int64) (*ringmodv1.PublishResponse, error) {
			return admin.PublishHere(ctx, n.admin, m, zip, size)
		},
		peek: func(ctx context.Context, id string, req cacheapi.Request) (*cacheapi.Object, error) {
			if id == b.ID {
				req.Unused = true
				return n.node.Get(ctx, req)
			}
			return b.peekRemote(ctx, id, req)
		},
	}
}

// newRouting builds the component that picks a node for each module request. direct may be nil.
func (b *base) newRouting(nodes cluster.Peers, direct *fallback.Cache) *cluster.Cluster {
	cfg := cluster.Config{
		Cluster:        b.Cluster,
		Region:         b.Region,
		Zone:           b.Zone,
		Peers:          nodes,
		Conns:          b.conns,
		View:           b.members,
		Private:        b.private.Own(),
		IsPrivate:      b.private.Contains,
		Restored:       b.state != nil && b.state.Known() == nil,
		CheckPublisher: b.handover.Check,
		Pool:           b.pool,
		Metrics:        b.Metrics,
		Logger:         b.log,
	}
	if direct != nil {
		cfg.Upstream = direct
	}
	routing := cluster.New(cfg)
	b.run("read-repair", routing.Run)
	return routing
}

func (b *base) peekRemote(ctx context.Context, id string, req cacheapi.Request) (*cacheapi.Object, error) {
	// Use Conn instead of Get, so that these calls do not affect the circuit breakers.
	conn, err := b.conns.Conn(id)
	if err != nil {
		return nil, err
	}
	return wire.Get(ctx, conn, req, wire.Options{Node: id, First: storedfiles.PeekTimeout})
}

// ranked returns the usable nodes, starting with this region's nodes in t's rank order.
func (c *nodeClient) ranked(t target.Target) []string {
	rest, view := slices.Concat(c.local, c.peers.UsableIDs()), c.peers.View()
	var first []string
	table := view.Current()
	for _, rank := range table.Ranks(c.peers.Region, ring.OfTarget(t)) {
		if i := slices.Index(rest, table.Member(rank).ID); i >= 0 {
			first = append(first, rest[i])
			rest = slices.Delete(rest, i, i+1)
		}
	}
	return append(first, rest...)
}

func (b *base) newFallback() *fallback.Cache {
	if b.upstream.Offline() {
		return nil
	}
	specs := make(map[string]sumdb.Spec)
	for _, spec := range b.SumdbSpecs() {
		specs[spec.Name] = spec
	}
	return &fallback.Cache{Upstream: b.upstream, Specs: specs, State: lockout.ClusterState{State: b.state, Lockout: &b.lockout}, Private: b.private}
}
