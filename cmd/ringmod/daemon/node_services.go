package daemon

import (
	"context"
	"io"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"
	grpchealth "google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/reflection"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/localnode"
	"github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/consistency/recordlog"
	"github.com/ringmod/ringmod/internal/consistency/treelink"
	"github.com/ringmod/ringmod/internal/controlplane/changeadmin"
	"github.com/ringmod/ringmod/internal/controlplane/checkin"
	"github.com/ringmod/ringmod/internal/controlplane/lockout"
	"github.com/ringmod/ringmod/internal/controlplane/seeds"
	"github.com/ringmod/ringmod/internal/modules/goimport"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/rpc/inproc"
	"github.com/ringmod/ringmod/internal/rpc/tunnel"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
	"github.com/ringmod/ringmod/internal/version"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/admin"
	"github.com/ringmod/ringmod/node/antientropy"
	"github.com/ringmod/ringmod/node/backup"
	"github.com/ringmod/ringmod/node/lifecycle"
	"github.com/ringmod/ringmod/node/modindex"
	"github.com/ringmod/ringmod/node/peer"
	"github.com/ringmod/ringmod/node/privateguard"
	"github.com/ringmod/ringmod/node/publisher"
	"github.com/ringmod/ringmod/node/serve"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// rpcServer is a node's gRPC server.
type rpcServer struct {
	grpc     *grpc.Server
	services *inproc.Conn // registers each service with the gRPC server, and lets a gateway in this process call it directly
	health   *grpchealth.Server
	streams  *admin.Streams
	changes  *changeadmin.Service // completed by serveChanges
	ending   chan struct{}        // closed to end long-lived streams
}

func (b *base) newRPCServer() *rpcServer {
	s := &rpcServer{health: grpchealth.NewServer(), streams: &admin.Streams{}, changes: &changeadmin.Service{}, ending: make(chan struct{})}
	intercept := []grpc.StreamServerInterceptor{s.streams.Intercept, s.changes.Stream}
	if b.machine.Intercept != nil {
		intercept = append(intercept, b.machine.Intercept)
	}
	s.grpc = grpc.NewServer(slices.Concat(
		wire.ServerOptions(b.pool),
		spans.ServerOptions(b.tracers),
		b.creds.ServerOptions(),
		[]grpc.ServerOption{grpc.ChainStreamInterceptor(intercept...), grpc.ChainUnaryInterceptor(s.changes.Unary)},
		b.machine.ServerOptions,
	)...)
	s.services = inproc.New(s.grpc, b.log)
	s.setReady(false)
	healthpb.RegisterHealthServer(s.grpc, s.health)
	reflection.Register(s.grpc)
	return s
}

// readyService is the gRPC health service that mirrors /readyz. The default service, named "",
// reports liveness instead, because members must call a running node even before it is ready.
const readyService = "ready"

func (s *rpcServer) setReady(ok bool) { s.health.SetServingStatus(readyService, servingStatus(ok)) }

func servingStatus(ok bool) healthpb.HealthCheckResponse_ServingStatus {
	if ok {
		return healthpb.HealthCheckResponse_SERVING
	}
	return healthpb.HealthCheckResponse_NOT_SERVING
}

// stamp returns the digest and sequence number of this member's view, for inclusion in responses.
func (n *NodeRole) stamp() (digest, seq uint64) {
	v := n.members.View()
	return v.Digest(), v.Seq()
}

func (b *base) newLifecycle(server *rpcServer, comparer *antientropy.Comparer, downloads *usage.Replicator) *lifecycle.Life {
	return lifecycle.New(lifecycle.Config{
		Membership: b.Membership,
		Conns:      b.conns,
		Copies:     usageHandover{comparer, downloads},
		Obstacles:  comparer.Obstacles,
		Lost:       comparer.Lost,
		Streams:    server.streams.Running,
		OnReady:    server.setReady,
		Metrics:    b.Metrics,
		Logger:     b.log,
	})
}

// servePeers registers the services that other members call.
func (n *NodeRole) servePeers(r replication) *admin.Refreshes {
	hosts := hostlimit.NewKeeper(hostlimit.KeeperConfig{
		Self:    n.ID,
		Region:  n.Region,
		Hosts:   n.hosts,
		View:    n.members.View,
		Changed: n.members.Changed,
		Nodes:   n.conns,
		Seeded:  n.peers.Seeded,
		Logger:  n.log,
	})
	n.run("host-limits", hosts.Run)
	serve.Register(n.server.services, serve.Config{
		Cache:     privateguard.Node{Node: n.node, Handover: n.handover},
		Holder:    n.node,
		Heat:      n.hot,
		Index:     n.modules,
		Metrics:   n.nodeMetrics,
		Pool:      n.pool,
		View:      n.stamp,
		OnView:    n.sync.Observe,
		Caller:    n.caller,
		Region:    n.Region,
		Used:      n.meter.Use,
		OnDamaged: n.Scrubber.Suspect,
		Ending:    n.server.ending,
		Logger:    n.log,
	})
	refreshes := &admin.Refreshes{Orders: n.refreshes, Renewer: n.node, Followers: n.Membership.Watchers}
	parts := serve.PeerParts{
		Announcer: r.copies,
		Comparer:  r.comparer,
		Purger:    n.Purger,
		Outdater:  refreshes,
		Visitor:   hosts,
		Index:     n.modules,
	}
	if n.vcs != nil {
		parts.Finder = n.vcs
	}
	serve.RegisterPeer(n.server.services, parts)
	member.Register(n.server.services, n.Membership)
	return refreshes
}

// newReporter returns the component that describes this node in 'ringmod status'.
func (n *NodeRole) newReporter(replicas replication, r sources, a nodeArchive, dbs []*sumdb.DB) admin.Reporter {
	local := &admin.Local{
		Version:      version.String(),
		Started:      time.Now(),
		View:         n.members.View,
		Usage:        n.disk.Usage,
		Fills:        n.node.Fills,
		Streams:      n.server.streams,
		Copies:       replicas.copies,
		Compared:     replicas.comparer,
		Moved:        n.Life.Moved,
		Hosts:        n.hosts,
		Databases:    dbs,
		Replicas:     n.Replicas,
		Certificates: n.certificates,
		Keys:         n.keyStatus,
		Gateways:     n.gateways,
		ClosedPorts:  n.closedPorts,
		Upstreams:    n.upstream.Hosts(),
		Routes:       r.monitor.Routes,
		Archive:      n.archiveReport(a, n.disk),
		JoinError:    n.Life.JoinError,
		ReplicaSetting: func() (count, ignored int) {
			return n.Membership.Entry().Replicas.Count, n.Membership.IgnoredReplicas()
		},
	}
	reporter := &admin.Estimator{Inner: n.withStoredState(local.Report), Moved: n.Life.Moved, Changed: n.Membership.Changed}
	n.run("move-estimate", reporter.Run)
	return reporter
}

// withStoredState completes a node's reports.
func (n *NodeRole) withStoredState(report func() *ringmodv1.MemberReport) func() *ringmodv1.MemberReport {
	return func() *ringmodv1.MemberReport {
		r := report()
		r.RebuildingIndex, r.PurgeDigest, r.Rejections = n.disk.Tables().Stats().Rebuilding, new(n.Purges.Digest()), lockout.Report(n.creds.Rejections())
		view := n.members.View()
		outdated := slices.ContainsFunc(n.members.Members(), func(s member.Status) bool { // the view follows the member table with a delay
			_, placed := view.Find(s.Entry.ID)
			return placed != view.Spec().Places(s.Entry)
		})
		r.Comparing = outdated || (r.GetComparing() && view.Next().Size(n.Region) > 1)
		r.Watchers, r.CopyAll = n.Membership.Watchers(), n.regions.Report()
		r.CaughtUp, r.CannotRefetch, r.PrivateOnlyOn = new(n.holdings.IsCaughtUp()), n.cannotRefetch(), n.patterns.OnlyOn(n.members.Members())
		r.MissingSeeds, r.PrivateDigest = n.Membership.MissingSeeds(), new(n.private.OwnDigest())
		r.ReloadFailures = n.reloadFailures()
		r.Settings = n.settings.Summary()
		r.CompletionBacklog = uint32(n.Backlog())
		n.addRepositories(r)
		n.presence.AddTo(r)
		n.placements.AddTo(r)
		return r
	}
}

// allConns returns connections to all nodes, including this one.
func (n *NodeRole) allConns() localnode.Conns {
	return localnode.Conns{Set: n.conns, Self: n.ID, Node: n.node, Hot: n.hot, Services: n.server.services}
}

func (n *NodeRole) trackPresence() *presence.Registry {
	registry := presence.Open(presence.Config{
		Peers: n.peers, Membership: n.Membership, Conns: n.allConns(), Tables: n.disk.Tables(), Purges: n.Purges, Logger: n.log,
	})
	ringmodv1.RegisterGatewayServiceServer(n.server.services, &checkin.Service{
		Presence: registry, Purges: n.Purges, Settings: n.settings, Patterns: n.patterns, Ending: n.server.ending, Logger: n.log,
	})
	n.run("gateways", registry.Run)
	return registry
}

func (n *NodeRole) serveBundles() *treelink.Service {
	service := &treelink.Service{
		Databases: n.SumdbSpecs(), Heads: &node.ChecksumFiles{Documents: n.disk}, Walk: n.disk.Walk, Tables: n.disk.Tables(), Peers: n.peers,
	}
	ringmodv1.RegisterBundleServiceServer(n.server.services, service)
	n.run("exported-trees", service.Run)
	return service
}

func (n *NodeRole) serveBackups(records *recordlog.Log, downloads *usage.Replicator, others *peer.Peers, trees *treelink.Service) {
	service := &backup.Service{
		Cluster: n.Cluster, Peers: n.peers, Conns: n.allConns(), Membership: n.Membership, Presence: n.presence,
		Purges: n.Purges, Records: records, Usage: downloads, Trees: trees, Settings: n.revisions, Daily: n.daily,
		Patterns: n.patterns, Vanity: goimport.Store(filepath.Join(n.DataDir, directDir)), Findings: n.disk, Audits: coordinates(others), Logger: n.log,
	}
	if key := n.creds.ClusterKey(); key != nil {
		service.KeySeries = identity.Fingerprint(key.Series[:])
	}
	ringmodv1.RegisterBackupServiceServer(n.server.services, service)
	n.run("vanity-sync", service.ShareVanity)
}

func (n *NodeRole) serveAdmin(
	s storage, c nodeCache, a nodeArchive, replicas admin.Replicas, refreshes *admin.Refreshes,
) ringmodv1.AdminServiceServer {
	seedService := seeds.Service{Membership: n.Membership, Peers: n.peers, Conns: n.allConns(), Logger: n.log}
	cfg := admin.Config{
		Presence:    n.presence,
		Seeds:       seedService,
		Self:        n.ID,
		Membership:  n.Membership,
		Conns:       n.conns,
		Holder:      n.node,
		Leaver:      n.Life,
		Scrubber:    n.Scrubber,
		Auditor:     n.auditor,
		Inventory:   s.inventory,
		Purges:      n.Purger,
		Filler:      n.node,
		Refreshes:   refreshes,
		Publisher:   indexingPublisher{n.newPublisher(a, c, s.verifier), n.modules, n.server.changes},
		Ending:      n.server.ending,
		Logger:      n.log,
		Reporter:    n.reporter,
		Disk:        n.disk,
		Replicas:    replicas,
		ConfirmHash: c.quorum.Confirm,
		Daily:       n.daily,
		Verifies:    func(path string) bool { return len(n.SumdbSpecs()) > 0 && !n.private.Contains(path) },
		SetReplicas: n.Membership.SetReplicas,
	}
	a.addTo(&cfg, n.ArchiveReadOnly)
	service := admin.New(cfg)
	ringmodv1.RegisterAdminServiceServer(n.server.services, service)
	ringmodv1.RegisterSeedServiceServer(n.server.services, seedService)
	ringmodv1.RegisterTunnelServiceServer(n.server.grpc, tunnel.Service{View: n.members.View, Ending: n.server.ending})
	return service
}

// indexingPublisher adds published versions to the module index and the list of changes.
type indexingPublisher struct {
	*publisher.Publisher

	modules *modindex.Keeper
	changes *changeadmin.Service
}

// Publish implements admin.Publisher.
func (i indexingPublisher) Publish(ctx context.Context, m module.Version, zip io.ReaderAt, size int64) (*ringmodv1.PublishResponse, error) {
	resp, err := i.Publisher.Publish(ctx, m, zip, size)
	if err == nil {
		i.modules.Add(m)
	}
	if resp.GetOutcome() == ringmodv1.PublishOutcome_PUBLISH_OUTCOME_CREATED {
		i.changes.Published(ctx, m, resp.GetH1())
	}
	return resp, err
}
