package daemon

import (
	"context"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	grpchealth "google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/reflection"

	"github.com/ringmod/ringmod/gateway/report"
	"github.com/ringmod/ringmod/internal/egress"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/admin"
	"github.com/ringmod/ringmod/node/antientropy"
	"github.com/ringmod/ringmod/node/archive"
	"github.com/ringmod/ringmod/node/archiver"
	"github.com/ringmod/ringmod/node/audit"
	"github.com/ringmod/ringmod/node/copies"
	"github.com/ringmod/ringmod/node/hot"
	"github.com/ringmod/ringmod/node/inventory"
	"github.com/ringmod/ringmod/node/life"
	"github.com/ringmod/ringmod/node/member"
	"github.com/ringmod/ringmod/node/modindex"
	"github.com/ringmod/ringmod/node/peer"
	"github.com/ringmod/ringmod/node/polite"
	"github.com/ringmod/ringmod/node/publisher"
	"github.com/ringmod/ringmod/node/purge"
	"github.com/ringmod/ringmod/node/scrub"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/node/sumdb"
	"github.com/ringmod/ringmod/node/verify"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Files in the data directory.
const (
	tombstonesFile = "tombstones"
	hintsDir       = "hints"
	catalogFile    = "archive-catalog"
)

// NodeRole is the part of a process that stores modules and serves them over gRPC.
type NodeRole struct {
	*base

	Life     *life.Life
	Purger   *purge.Keeper
	Scrubber *scrub.Scrubber

	node      *node.Node
	disk      Disk
	dbs       []*sumdb.DB
	finder    node.Finder // nil without version control
	egress    *egress.Monitor
	hot       *hot.Keys
	audits    *audit.Auditor
	modules   *modindex.Keeper
	publisher *publisher.Publisher

	archive   archive.Store                   // nil without --archive
	archiver  *archiver.Keeper                // nil without --archive
	archiving atomic.Pointer[archiver.Keeper] // archiver, for the disk's goroutines

	vulns     nodeVulnDB
	usage     nodeUsage
	inventory nodeInventory
	impact    nodeImpact
	ages      nodeAges

	grpc         *grpc.Server
	health       *grpchealth.Server
	operator     ringmodv1.AdminServiceServer
	reporter     *admin.Local
	localGateway *report.Reporter // nil without a gateway in this process
	ending       chan struct{}    // closed to end long-lived streams
}

func openNode(ctx context.Context, b *base, log *slog.Logger) (*NodeRole, error) {
	n := &NodeRole{base: b, ending: make(chan struct{})}
	return n, n.build(ctx, log)
}

func (n *NodeRole) build(ctx context.Context, log *slog.Logger) error {
	verifier := verify.New(0) // fills and inspections share its workers
	inspector := node.NewInspector(verifier)
	orphans := &antientropy.Orphans{}
	if err := n.checkFolder(); err != nil {
		return err
	}
	file := purge.File(filepath.Join(n.DataDir, tombstonesFile))
	purged, err := file.Load(log)
	if err != nil {
		return err
	}
	n.Purges = purge.Restore(purged)
	open := n.machine.OpenDisk
	if open == nil {
		open = func(cfg store.DiskConfig) (Disk, error) { return store.OpenDisk(cfg) }
	}
	if n.disk, err = open(store.DiskConfig{
		Purged: n.Purges.Purged, Dir: n.DataDir, Limit: n.limit, Class: orphans.ClassOf(node.ClassOf(n.Private)), Place: antientropy.Place,
		Inspect: inspector.Inspect, Archive: n.writableArchive(), Archiving: n.hurryArchiver, Logger: log,
	}); err != nil {
		return folderError(err)
	}
	n.closers = append(n.closers, func() { _ = n.disk.Close() })
	if err := n.open(ctx, log, n.openDirect); err != nil {
		return err
	}
	held := inventory.New(n.disk)
	n.Purger = purge.New(n.purgeArchive(purge.Config{
		Self: n.ID, Set: n.Purges, State: purged, File: file, View: n.members.View, Changed: n.members.Changed, Nodes: n.conns, Disk: n.disk,
		Seeded: len(n.Join) > 0, Told: n.drop, Held: held.Matching, Stat: n.disk.Stat, Metrics: n.Metrics, Logger: n.log,
	}))
	var writes *node.WriteBehind // set below, before anything runs
	copied, compared := n.replicate(orphans, func() bool { return len(writes.Names("")) > 0 })
	monitored := n.monitorUpstream()
	others := peer.New(peer.Config{Egress: n.egress, Upstreams: n.upstreamHosts(), Self: n.ID, Region: n.Region, View: n.members.View, Nodes: n.conns, Logger: n.log})
	objects, kept, err := n.openArchive(copied.Store(), others, verifier)
	if err != nil {
		return err
	}
	n.modules = modindex.New(modindex.Config{
		Self: n.ID, Disk: n.disk, View: n.members.View, Changed: n.members.Changed, Nodes: n.conns, Seeded: len(n.Join) > 0, Private: n.Private, Purged: n.Purges.CheckVersion, Ordered: n.Purges.Ordered,
		Ending: n.ending, Metrics: n.Metrics, Logger: n.log,
	})
	writes = node.NewWriteBehind(objects, n.log)
	held.Use(writes.Names)
	if n.dbs, err = n.databases(monitored, others, &node.ChecksumFiles{Store: n.disk, Documents: n.disk, Writes: writes}); err != nil {
		return err
	}
	inspector.Use(n.dbs, n.Private)
	var copier node.Copier
	if n.Durability > 1 {
		copier = copied
	}
	n.node = node.New(node.Config{
		Store: objects, Documents: copied.Documents(), Upstream: monitored, Archive: kept, Peers: others, Databases: n.dbs, Writes: writes, Verifier: verifier,
		Copier: copier, Verified: n.modules.Add, Fills: n.fills, Hot: n.disk.Hot(), Used: n.disk.Used, Purges: purges{n.Purges, n.Purger}, Refreshes: n.refreshes, Private: n.Private,
		Readahead: n.Readahead, Usage: n.disk.Usage, Inventories: n.inventories,
		Metrics: n.nodeMetrics, Logger: n.log,
	})
	copied.Use(n.node)
	writes.UseJournal(n.disk)
	if n.archiver != nil {
		n.archiver.Use(n.node, n.databaseOf)
		n.tasks = append(n.tasks, n.archiver.Run)
	}
	n.publisher = n.newPublisher(verifier)
	n.tasks = append(n.tasks, n.publisher.Run)
	n.drops = append(n.drops, n.node.Drop)
	node.RegisterDisk(n.Metrics, n.disk.Usage)
	n.Scrubber = scrub.New(scrub.Config{
		Disk: n.disk, Node: n.node, Copies: others, Nodes: n.conns, Announce: copied.Tell, Metrics: n.Metrics, Logger: n.log,
	})
	n.hot = hot.New(hot.Config{Self: n.ID, Region: n.Region, View: n.members.View, Nodes: n.conns, Metrics: n.Metrics, Logger: n.log})
	n.hot.Use(n.node)
	n.tasks = append(n.tasks, n.Purger.Run, n.modules.Run, others.Run, n.Scrubber.Run, n.hot.Run, func(ctx context.Context) error { return n.watchDisk(ctx, compared.Wake) },
		func(ctx context.Context) error { return n.Purges.WatchLifted(ctx, compared.Wake) })
	n.services(copied, compared, held, n.auditor(others))
	if err := n.openVulnDB(); err != nil {
		return err
	}
	n.openUsage()
	n.openInventory(writes)
	n.openImpact()
	n.openAges(others)
	return nil
}

// purges adds to the set of purges a way to wait until it is up to date.
type purges struct {
	*purge.Set

	keeper *purge.Keeper
}

func (p purges) Wait(ctx context.Context) error { return p.keeper.Wait(ctx) }

// replicate sets up replication and anti-entropy.
func (n *NodeRole) replicate(orphans *antientropy.Orphans, unflushed func() bool) (*copies.Keeper, *antientropy.Comparer) {
	var pulls copies.Nodes = n.conns
	if n.machine.Pulls != nil {
		pulls = n.machine.Pulls(pulls)
	}
	copied := copies.New(copies.Config{
		Self: n.ID, Region: n.Region, View: n.members.View, Nodes: pulls, Store: n.disk, Documents: n.disk, Dir: filepath.Join(n.DataDir, hintsDir),
		Rate: n.machine.PullRate, Declines: n.declines, OnConflict: n.conflict, OnView: n.sync.Observe, Caller: n.caller, Metrics: n.Metrics, Logger: n.log,
	})
	compared := antientropy.New(antientropy.Config{
		Self: n.ID, Region: n.Region, View: n.members.View, Changed: n.members.Changed, Nodes: n.conns, Store: n.disk, Pulls: copied, Hints: copied,
		Orphans: orphans, Unflushed: unflushed, Declines: n.declines, OnConflict: n.conflict, OnView: n.sync.Observe, Caller: n.caller, Metrics: n.Metrics, Logger: n.log,
	})
	n.tasks = append(n.tasks, copied.Run, compared.Run)
	return copied, compared
}

// declines reports whether an announced object should not be replicated here: the disk is
// read-only, the object is purged, or it was evicted after the other node had stored it.
func (n *NodeRole) declines(t target.Target, theirs *ringmodv1.Copy) bool {
	if n.disk.ReadOnly() != nil || n.Purges.Purged(t.String()) {
		return true
	}
	gone := n.disk.Evicted(t.String())
	return !gone.IsZero() && theirs.GetStoredAge().AsDuration() > time.Since(gone)
}

// conflict passes two differing replicas to the scrubber, which is created later.
func (n *NodeRole) conflict(t target.Target, holder string, theirs *ringmodv1.Copy) {
	n.Scrubber.Conflict(t, holder, theirs)
}

// coordinates returns a function that reports whether this node coordinates the upstream fetch of
// a target. A node that knows no other node yet does.
func coordinates(others *peer.Peers) func(t target.Target) bool {
	return func(t target.Target) bool {
		first := others.Coordinators(t)
		return len(first) == 0 || first[0].Self
	}
}

// auditor sets up the detection of versions that have changed upstream.
func (n *NodeRole) auditor(others *peer.Peers) *audit.Auditor {
	a := audit.New(audit.Config{Disk: n.disk, Upstream: n.upstream, Metrics: n.Metrics, Logger: n.log, Mine: coordinates(others)})
	n.tasks, n.audits = append(n.tasks, a.Run), a
	return a
}

// services builds the gRPC server.
func (n *NodeRole) services(copied *copies.Keeper, compared *antientropy.Comparer, held *inventory.Inventory, audits *audit.Auditor) {
	streams := &admin.Streams{}
	intercept := []grpc.StreamServerInterceptor{streams.Intercept}
	if n.machine.Intercept != nil {
		intercept = append(intercept, n.machine.Intercept)
	}
	n.grpc = grpc.NewServer(slices.Concat(
		wire.ServerOptions(n.pool), spans.ServerOptions(n.tracers), n.creds.ServerOptions(), []grpc.ServerOption{grpc.ChainStreamInterceptor(intercept...)},
	)...)
	n.health = grpchealth.NewServer()
	n.Life = life.New(life.Config{
		Membership: n.Membership, Conns: n.conns, Copies: usageHandover{compared, &n.usage}, Obstacles: compared.Obstacles, Lost: compared.Lost,
		Streams: streams.Running, OnReady: n.setReady, Metrics: n.Metrics, Logger: n.log,
	})
	n.setReady(false)
	visitor := polite.NewKeeper(polite.KeeperConfig{
		Self: n.ID, Region: n.Region, Hosts: n.hosts, View: n.members.View, Changed: n.members.Changed, Nodes: n.conns, Seeded: len(n.Join) > 0, Logger: n.log,
	})
	n.tasks = append(n.tasks, visitor.Run)
	node.Register(n.grpc, node.ServiceConfig{
		Cache: n.node, Holder: n.node, Heat: n.hot, Index: n.modules, Metrics: n.nodeMetrics, Pool: n.pool, View: n.stamp, OnView: n.sync.Observe, Caller: n.caller,
		OnDamaged: n.Scrubber.Suspect, Ending: n.ending, Logger: n.log,
	})
	refreshes := &admin.Refreshes{Orders: n.refreshes, Renewer: n.node, Followers: n.Membership.Watchers}
	node.RegisterPeer(n.grpc, node.PeerParts{Announcer: copied, Comparer: compared, Purger: n.Purger, Outdater: refreshes, Visitor: visitor, Index: n.modules, Finder: n.finder})
	ringmodv1.RegisterEgressServiceServer(n.grpc, n.egress)
	member.Register(n.grpc, n.Membership)
	n.reporter = &admin.Local{
		Version: Version(), Started: time.Now(), View: n.members.View, Usage: n.disk.Usage, Fills: n.node.Fills, Streams: streams, Copies: copied,
		Compared: compared, Moved: n.Life.Moved, Hosts: n.hosts, Databases: n.dbs, Replicas: n.Replicas, Certificates: n.certificates,
		Gateways: n.gateways, ClosedPorts: n.closedPorts, Upstreams: n.upstream.Hosts(), Routes: n.egress.Routes,
		Archive: n.archiveReport(), JoinError: n.Life.JoinError,
		ReplicaSetting: func() (count, ignored int) {
			return n.Membership.Entry().Replicas.Count, n.Membership.IgnoredReplicas()
		},
	}
	var archived func(context.Context, modname.Name) []string
	if n.archiver != nil {
		archived = n.archiver.Versions
	}
	n.operator = admin.Register(n.grpc, admin.Config{
		Self: n.ID, Membership: n.Membership, Conns: n.conns, Holder: n.node, Leaver: n.Life, Scrubber: n.Scrubber, Auditor: audits, Inventory: held, Archived: archived,
		Purger: n.Purger, Filler: n.node, Refreshes: refreshes, Publisher: indexing{n.publisher, n.modules}, Ending: n.ending, Logger: n.log,
		Reporter: n.reporter, Archive: n.adminArchive(), Room: n.disk.Room, SetReplicas: n.Membership.SetReplicas,
	})
	healthpb.RegisterHealthServer(n.grpc, n.health)
	reflection.Register(n.grpc)
}

// indexing adds published versions to the module index.
type indexing struct {
	*publisher.Publisher

	modules *modindex.Keeper
}

// Publish implements admin.Publisher.
func (i indexing) Publish(ctx context.Context, m module.Version, zip io.ReaderAt, size int64) (*ringmodv1.PublishResponse, error) {
	resp, err := i.Publisher.Publish(ctx, m, zip, size)
	if err == nil {
		i.modules.Add(m)
	}
	return resp, err
}

// readyService is the gRPC health service that mirrors /readyz. The service "" reports liveness,
// because members must call a running node even before it is ready.
const readyService = "ready"

func (n *NodeRole) setReady(now bool) { n.health.SetServingStatus(readyService, serving(now)) }

func serving(now bool) healthpb.HealthCheckResponse_ServingStatus {
	if now {
		return healthpb.HealthCheckResponse_SERVING
	}
	return healthpb.HealthCheckResponse_NOT_SERVING
}

// stamp identifies this member's view in its responses.
func (n *NodeRole) stamp() (digest, seq uint64) {
	v := n.members.View()
	return v.Digest(), v.Seq()
}

// ready returns the reason why the node is not ready, or nil.
func (n *NodeRole) ready() error {
	if err := n.disk.Dead(); err != nil {
		return err
	}
	return n.Life.Ready()
}

// drain waits for active calls and fills to finish, or until ctx ends.
func (n *NodeRole) drain(ctx context.Context) {
	n.health.Shutdown()
	close(n.ending)
	abortCalls := context.AfterFunc(ctx, n.grpc.Stop)
	defer abortCalls()
	now, cancel := context.WithCancel(ctx)
	cancel()
	var fills errgroup.Group
	fills.Go(func() error {
		abortFills := context.AfterFunc(ctx, func() { _ = n.node.Run(now, 0) })
		defer abortFills()
		return n.node.Run(now, FillGrace)
	})
	n.grpc.GracefulStop()
	_ = fills.Wait()
}
