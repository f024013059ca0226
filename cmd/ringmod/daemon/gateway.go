package daemon

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/gateway/api"
	"github.com/ringmod/ringmod/gateway/hook"
	"github.com/ringmod/ringmod/gateway/publish"
	"github.com/ringmod/ringmod/gateway/webui/pagestatus"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/catalog/daily"
	"github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/consistency/age"
	"github.com/ringmod/ringmod/internal/controlplane/lockout"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/sys/inflight"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
	"github.com/ringmod/ringmod/internal/version"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/privateguard"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// gatewayRole is the part of a process that serves the GOPROXY protocol.
type gatewayRole struct {
	*base

	nodes    *nodeClient
	ages     *age.Client
	usage    *usage.Recorder
	server   *http.Server
	checks   inflight.HealthChecks
	requests *inflight.Handler // nil unless the listener is a sharedListener
}

// sharedListener is a listener whose socket stays open for the next process. After Leave, new clients wait for that process.
type sharedListener interface{ Leave(ctx context.Context) }

// openGateway builds the gateway role. localStatus describes the cluster without calling a node.
func openGateway(b *base, nodes *nodeClient, localStatus func() *ringmodv1.StatusResponse) (*gatewayRole, error) {
	hooks, err := b.openHooks(nodes)
	if err != nil {
		return nil, err
	}
	tokens, err := b.openAccess(nodes)
	if err != nil {
		return nil, err
	}
	g := &gatewayRole{base: b, nodes: nodes, usage: b.newUsageRecorder(nodes), ages: b.newAgeClient(nodes)}
	var front *gateway.Gateway
	if err := b.openEdge(nodes, g.usage, func(match func(string) bool) { front.Drop(match) }); err != nil {
		return nil, err
	}
	inventory := &api.Client{
		Nodes: nodes.preferred, Conns: nodes.conns, Get: nodes.cluster.Get, VulnDB: nodes.vulnDB.Snapshot, Private: b.private, Logger: b.log,
	}
	detected := b.newLicenseClient(nodes)
	rules, err := b.openPolicy(g.ages, detected, nodes, inventory)
	if err != nil {
		return nil, err
	}
	inventory.Policy = rules
	status := &pagestatus.Source{
		Nodes:   nodes.preferred,
		Conns:   nodes.conns,
		Local:   localStatus,
		View:    b.members.View,
		HasNode: b.Node,
		Logger:  b.log,
	}
	handlers := b.apiHandlers(nodes, inventory, hooks, tokens)
	if b.WebUI {
		maps.Copy(handlers, b.webUI(nodes, inventory, detected, status, tokens))
	}
	front, err = g.newFrontend(tokens, inventory, status, handlers)
	if err != nil {
		return nil, err
	}
	if !b.Node {
		b.openDaily(daily.Config{})
	}
	about := b.aboutGateway()
	about.DiskCache = nodes.edge.Report()
	about.DailyRun = b.daily.RunNumber()
	if !b.Node {
		g.checkIn = b.newCheckIn(about)
		g.checkIn.Settings = b.settings
		if nodes.edge != nil {
			g.checkIn.CacheID = nodes.edge.ID
		}
	}
	b.gatewayReporter = b.reportGateway(about, front, nodes, rules, tokens)
	g.server = b.newHTTPServer(front)
	if _, shared := b.Listeners.HTTP.(sharedListener); shared {
		g.requests = inflight.New(g.server.Handler)
		g.server.Handler = g.requests
	}
	return g, nil
}

// apiHandlers returns, by URL path, the API handlers that are not part of package gateway.
func (b *base) apiHandlers(nodes *nodeClient, inventory *api.Client, hooks http.Handler, tokens *access.List) map[string]http.Handler {
	database := b.vulnDBHandler(nodes.vulnDB)
	return map[string]http.Handler{
		"/-/hooks/push": hooks,
		publish.Prefix:  b.newPublishHandler(nodes, tokens),
		api.Prefix:      api.NewHandler(inventory),
		"/-/vulndb":     database,
		"/-/vulndb/":    database,
	}
}

func (g *gatewayRole) newFrontend(
	tokens *access.List, inventory *api.Client, status *pagestatus.Source, handlers map[string]http.Handler,
) (*gateway.Gateway, error) {
	sumdbs := sliceutil.Map(g.SumdbSpecs(), func(spec sumdb.Spec) string { return spec.Name })
	front, err := gateway.New(gateway.Config{
		Index:          g.nodes.index,
		VanityHosts:    g.VanityHosts,
		Ours:           g.isNodePseudonym,
		Cache:          g.nodes.cache,
		Access:         tokens,
		IsLocal:        g.localClients(),
		Settings:       g.settings,
		Purges:         lockout.Purges{Set: g.Purges, Lockout: &g.lockout},
		Refreshes:      g.refreshes,
		PublicURL:      g.Public,
		TrustedProxies: g.Trusted,
		Sumdbs:         sumdbs,
		Via:            g.via,
		Handlers:       handlers,
		Downloaded:     g.recordDownload,
		Served:         g.meter.AddServed,
		Used:           g.meter.Use,
		Policy:         inventory.Policy,
		KnownVersions: func(ctx context.Context, path string) ([]string, error) {
			return g.knownVersions(ctx, g.nodes, inventory, path)
		},
		Region:       g.Region,
		Node:         g.ID,
		Private:      g.private.Own(),
		NodesPrivate: g.private.Learned,
		AwaitPrivate: g.awaitPrivate,
		Readahead:    g.Readahead && !g.Offline,
		Ready:        g.ready,
		Available:    g.available,
		Version:      version.String(),
		Regions:      g.regions,
		Health:       status.Health,
		Upstreams:    g.upstream.Entries(),
		Memory:       g.machine.Memory,
		ZipMemory:    cmp.Or(g.machine.ZipMemory, g.ZipBytes),
		ZipFiles:     g.MaxZipFiles,
		Logger:       g.accessLog,
		Metrics:      g.Metrics,
	})
	if err != nil {
		return nil, err
	}
	g.closers = append(g.closers, front.Close)
	patterns := g.private.Patterns()
	g.run("private-changes", func(ctx context.Context) error {
		return privateguard.DropReclassified(ctx, g.private, patterns, front.Drop)
	})
	g.drops = append(g.drops, g.nodes.cluster.Drop, front.Drop)
	return front, nil
}

func (g *gatewayRole) recordDownload(m module.Version, reader string, at time.Time) {
	g.usage.Record(m, reader, at)
	if g.nodes.edge != nil {
		g.nodes.edge.CountDownload()
	}
}

func (b *base) newHTTPServer(front http.Handler) *http.Server {
	server := gateway.Server(spans.Handler(b.tracers, front), b.log)
	if b.HTTPS != nil {
		server.TLSConfig = b.HTTPS.Config()
		b.run("https-certificate", func(ctx context.Context) error { return b.HTTPS.Run(ctx, b.log) })
	}
	return server
}

func (g *gatewayRole) serve() error {
	listener := g.Listeners.HTTP
	if g.MaxClients > 0 {
		listener = gateway.Limit(g.server, listener, g.MaxClients)
	}
	if g.HTTPS != nil {
		return g.server.ServeTLS(gateway.RefuseHTTP(listener, g.Public, g.HTTPS.Name), "", "")
	}
	return g.server.Serve(listener)
}

// drain stops the HTTP server and waits until active requests finish or ctx ends.
func (g *gatewayRole) drain(ctx context.Context) {
	listener, handsOver := g.Listeners.HTTP.(sharedListener)
	if !handsOver && g.checks.AreRegular() {
		_ = work.Sleep(ctx, inflight.NoticeTime)
	}
	var notice sync.WaitGroup
	defer notice.Wait()
	if g.checkIn != nil {
		notice.Go(func() { g.checkIn.Stop(ctx, g.DiskCacheEphemeral && g.nodes.edge != nil && g.nodes.edge.Release()) })
	}
	shutdown := ctx
	if handsOver {
		listener.Leave(ctx)
		var cancel context.CancelFunc
		shutdown, cancel = g.requests.UntilOnlyOverdue(ctx)
		defer cancel()
	}
	if err := g.server.Shutdown(shutdown); err != nil {
		g.log.WarnContext(ctx, "closing unfinished streams", "err", err)
		_ = g.server.Close()
	}
	if !g.Node {
		notice.Go(func() { g.daily.Finish(ctx) })
	}
	g.usage.Flush(ctx) // flush after the last request, while the connections to nodes are still open
	if g.nodes.edge != nil {
		g.nodes.edge.Flush(ctx)
	}
}

// ready returns the reason why clients should use another gateway, or nil.
func (g *gatewayRole) ready() error {
	if g.stopping.Load() {
		return errStopping
	}
	if g.lockout.Err() != nil {
		return errLockedOut
	}
	if err := g.nodes.cluster.Ready(); err != nil {
		return err
	}
	return g.settings.HealthCheck()
}

// withAvailable adds the load balancer check to the handler of the admin port.
func (g *gatewayRole) withAvailable(admin http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", admin)
	mux.Handle(availablePath, g.server.Handler)
	return mux
}

// openHooks returns the webhook handler, or nil without --hook-secret-file.
func (b *base) openHooks(nodes *nodeClient) (http.Handler, error) {
	if b.HookSecretFile == "" {
		return nil, nil // no hooks
	}
	secrets, err := hook.OpenSecrets(b.HookSecretFile, b.log)
	if err != nil {
		return nil, settings.Usagef("--hook-secret-file: %w", err)
	}
	secrets.AddTo(&b.files)
	return hook.New(hook.Config{Secrets: secrets, Refresh: nodes.refresh, Logger: b.log}), nil
}

// isNodePseudonym reports whether a pseudonym in a Via header belongs to a node of this cluster.
func (g *gatewayRole) isNodePseudonym(pseudonym string) bool {
	return slices.ContainsFunc(g.members.View().Members(), func(m ring.Member) bool { return strings.HasPrefix(pseudonym, pseudonymOf(m.ID)) })
}

// pseudonymOf returns the prefix of a member's pseudonym in Via headers.
func pseudonymOf(id string) string { return "ringmod-" + id + "-" }

// regions summarizes the cluster's regions for the gateway's web page.
func (g *gatewayRole) regions() []gateway.Region {
	var all []gateway.Region
	for _, r := range health.Regions(g.members.View(), g.members.Up) {
		all = append(all, gateway.Region{
			Name: r.GetRegion(), Nodes: int(r.GetNodes()), Up: int(r.GetNodesUp()), Short: r.GetPartitionsBelowReplicas() > 0,
		})
	}
	return all
}
