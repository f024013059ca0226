package daemon

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/gateway/access"
	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/gateway/hook"
	"github.com/ringmod/ringmod/gateway/publish"
	"github.com/ringmod/ringmod/gateway/report"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/refresh"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
	"github.com/ringmod/ringmod/node/admin"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// gatewayRole is the part of a process that serves the GOPROXY protocol.
type gatewayRole struct {
	*base

	local    *NodeRole // nil without a node in this process
	nodes    *cluster.Cluster
	fallback *lastResort // nil without an upstream of its own
	server   *http.Server
	reporter *report.Reporter

	vulns  gatewayVulnDB
	usage  gatewayUsage
	ages   gatewayAges
	policy gatewayPolicy

	localStatus func() *ringmodv1.StatusResponse
	health      cachedHealth
}

func openGateway(b *base, local *NodeRole, localStatus func() *ringmodv1.StatusResponse) (*gatewayRole, error) {
	g := &gatewayRole{base: b, local: local, localStatus: localStatus}
	return g, g.build()
}

func (g *gatewayRole) build() error {
	peers := reachable{Set: g.conns, self: g.ID}
	if g.local != nil {
		peers.node, peers.keys = g.local.node, g.local.hot
	}
	routing := cluster.Config{
		Cluster: g.Cluster, Region: g.Region, Zone: g.Zone, Peers: peers, Conns: g.conns, View: g.members,
		Private: g.Private, Pool: g.pool, Metrics: g.Metrics, Logger: g.log,
	}
	g.openFallback(&routing)
	nodes := cluster.New(routing)
	g.nodes, g.tasks = nodes, append(g.tasks, nodes.Run)
	var objects gateway.Cache = heeding{nodes, g.hosts}
	if g.local != nil {
		objects = localFirst{g.local.node, g.Membership, nodes}
	}
	hooks, err := g.hooks()
	if err != nil {
		return err
	}
	var readers *access.List // nil without authentication
	if g.AuthFile != "" {
		if readers, err = g.openAccess(); err != nil {
			return settings.Usagef("--auth-file: %w", err)
		}
	}
	g.openVulnDB()
	g.openUsage()
	g.openAges()
	if err := g.openPolicy(); err != nil {
		return err
	}
	var sumdbs []string
	for _, spec := range g.specs() {
		sumdbs = append(sumdbs, spec.Name)
	}
	front, err := gateway.New(gateway.Config{
		Index: g.index(), VanityHosts: g.VanityHosts, Ours: g.isOurs,
		Cache: objects, Access: readers, Purges: g.Purges, Refreshes: g.refreshes, PublicURL: g.public, Sumdbs: sumdbs, Via: g.via,
		Handlers: g.handlers(hooks, readers), Downloaded: g.downloaded, Policy: g.policy.engine, KnownVersions: g.knownVersions,
		Region: g.Region, Node: g.ID, Private: g.Private, NodesPrivate: g.nodesPrivate, Readahead: g.Readahead && !g.Offline, Ready: g.ready, Available: g.available, Version: Version(), Regions: g.regions, Health: g.pageHealth, Upstreams: g.upstream.Entries(),
		Memory: g.machine.Memory, Logger: g.accessLog, Metrics: g.Metrics,
	})
	if err != nil {
		return err
	}
	g.closers = append(g.closers, front.Close)
	g.drops = append(g.drops, nodes.Drop, front.Drop)
	g.report(front)
	g.server = gateway.Server(spans.Handler(g.tracers, front), g.log)
	if g.https != nil {
		g.server.TLSConfig = g.https.Config()
		g.tasks = append(g.tasks, func(ctx context.Context) error { return g.https.Run(ctx, g.log) })
	}
	return nil
}

func (g *gatewayRole) serve() error {
	listener := g.Listeners.HTTP
	if g.clients > 0 {
		listener = gateway.Limit(g.server, listener, g.clients)
	}
	if g.https != nil {
		return g.server.ServeTLS(gateway.RefuseHTTP(listener, g.public, g.https.Name), "", "")
	}
	return g.server.Serve(listener)
}

// drain waits for active requests to finish, or until ctx ends.
func (g *gatewayRole) drain(ctx context.Context) {
	if listener, ok := g.Listeners.HTTP.(interface{ leave(ctx context.Context) }); ok {
		listener.leave(ctx)
	}
	if err := g.server.Shutdown(ctx); err != nil {
		g.log.WarnContext(ctx, "closing unfinished streams", "err", err)
		_ = g.server.Close()
	}
	g.flushUsage(ctx)
}

// ready returns the reason why clients should use another gateway, or nil.
func (g *gatewayRole) ready() error {
	if g.stopping.Load() {
		return errStopping
	}
	return g.nodes.Ready()
}

// withAvailable adds the load balancer check to the handler of the admin port.
func (g *gatewayRole) withAvailable(admin http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", admin)
	mux.Handle(availablePath, g.server.Handler)
	return mux
}

// hooks returns the webhook handler, or nil without --hook-secret-file.
func (g *gatewayRole) hooks() (http.Handler, error) {
	if g.HookSecretFile == "" {
		return nil, nil //nolint:nilnil // no hooks
	}
	secrets, err := hook.OpenSecrets(g.HookSecretFile, g.log)
	if err != nil {
		return nil, settings.Usagef("--hook-secret-file: %w", err)
	}
	relay := g.nodes.Refresh
	if g.local != nil {
		relay = func(ctx context.Context, s refresh.Subject) error {
			_, err := g.local.operator.Refresh(ctx, &ringmodv1.RefreshRequest{Subject: &ringmodv1.RefreshRequest_Prefix{Prefix: s.Path}})
			return err
		}
	}
	return hook.New(hook.Config{Secrets: secrets, Refresh: relay, Logger: g.log}), nil
}

// isOurs reports whether a pseudonym in a Via header is that of a member.
func (g *gatewayRole) isOurs(pseudonym string) bool {
	return slices.ContainsFunc(g.members.View().Members(), func(m ring.Member) bool { return strings.HasPrefix(pseudonym, pseudonymOf(m.ID)) })
}

// pseudonymOf returns the prefix of a member's pseudonym in Via headers.
func pseudonymOf(id string) string { return "ringmod-" + id + "-" }

// publishing returns the handler for module uploads.
func (g *gatewayRole) publishing(readers *access.List) http.Handler {
	send := g.nodes.Publish
	if g.local != nil {
		send = func(ctx context.Context, m module.Version, zip io.ReaderAt, size int64) (*ringmodv1.PublishResponse, error) {
			return admin.PublishHere(ctx, g.local.operator, m, zip, size)
		}
	}
	return publish.New(publish.Config{Access: readers, Send: send, Purges: g.Purges, Logger: g.log})
}

// index returns the source of the module index.
func (g *gatewayRole) index() gateway.Index {
	if g.local != nil {
		return g.local.modules.ModuleIndex
	}
	return g.nodes.ModuleIndex
}

// regions summarizes the cluster for the gateway's page.
func (g *gatewayRole) regions() []gateway.Region {
	var all []gateway.Region
	for _, r := range admin.Regions(g.members.View(), g.members.Up) {
		all = append(all, gateway.Region{
			Name: r.GetRegion(), Nodes: int(r.GetNodes()), Up: int(r.GetNodesUp()), Short: r.GetPartitionsBelowReplicas() > 0,
		})
	}
	return all
}
