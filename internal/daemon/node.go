package daemon

import (
	"context"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"
	grpchealth "google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/reflection"

	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/spans"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/admin"
	"github.com/ringmod/ringmod/node/antientropy"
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
	"github.com/ringmod/ringmod/node/verify"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Where the data folder keeps what operators have purged, and what other nodes are still to be
// told of.
const (
	tombstonesFile = "tombstones"
	hintsDir       = "hints"
	catalogFile    = "archive-catalog"
)

func (p *Process) openNode(ctx context.Context, log *slog.Logger) error {
	verifier := verify.New(0) // one for fills and inspections, which share its workers
	inspector := node.NewInspector(verifier)
	orphans := &antientropy.Orphans{}
	if err := p.checkFolder(); err != nil {
		return err
	}
	file := purge.File(filepath.Join(p.DataDir, tombstonesFile))
	purged, err := file.Load(log)
	if err != nil {
		return err
	}
	p.Purges = purge.Restore(purged)
	open := p.machine.OpenDisk
	if open == nil {
		open = func(cfg store.DiskConfig) (Disk, error) { return store.OpenDisk(cfg) }
	}
	if p.disk, err = open(store.DiskConfig{
		Purged: p.Purges.Purged, Dir: p.DataDir, Limit: p.limit, Class: orphans.ClassOf(node.ClassOf(p.Private)), Place: antientropy.Place,
		Inspect: inspector.Inspect, Archive: p.writableArchive(), Archiving: p.hurryArchiver, Logger: log,
	}); err != nil {
		return folderError(err)
	}
	p.closers = append(p.closers, func() { _ = p.disk.Close() })
	if err := p.identify(ctx, log); err != nil {
		return err
	}
	held := inventory.New(p.disk)
	p.Purger = purge.New(p.purgeArchive(purge.Config{
		Self: p.ID, Set: p.Purges, State: purged, File: file, View: p.members.View, Changed: p.members.Changed, Nodes: p.conns, Disk: p.disk,
		Seeded: len(p.Join) > 0, Told: p.drop, Held: held.Matching, Stat: p.disk.Stat, Metrics: p.Metrics, Logger: p.log,
	}))
	copied, compared := p.keepCopies(orphans)
	others := peer.New(peer.Config{Self: p.ID, Region: p.Region, View: p.members.View, Nodes: p.conns, Logger: p.log})
	objects, kept, err := p.openArchive(copied.Store(), others, verifier)
	if err != nil {
		return err
	}
	p.modules = modindex.New(modindex.Config{
		Self: p.ID, Disk: p.disk, View: p.members.View, Changed: p.members.Changed, Nodes: p.conns, Seeded: len(p.Join) > 0, Private: p.Private, Purged: p.Purges.CheckVersion, Ordered: p.Purges.Ordered,
		Ending: p.ending, Metrics: p.Metrics, Logger: p.log,
	})
	writes := node.NewWriteBehind(objects, p.log)
	held.Use(writes.Names)
	if p.dbs, err = p.databases(others, &node.ChecksumFiles{Store: p.disk, Documents: p.disk, Writes: writes}); err != nil {
		return err
	}
	inspector.Use(p.dbs, p.Private)
	var copier node.Copier
	if p.Durability > 1 {
		copier = copied
	}
	p.node = node.New(node.Config{
		Store: objects, Documents: copied.Documents(), Upstream: p.outside, Archive: kept, Peers: others, Databases: p.dbs, Writes: writes, Verifier: verifier,
		Copier: copier, Verified: p.modules.Add, Fills: p.fills, Hot: p.disk.Hot(), Used: p.disk.Used, Purges: purges{p.Purges, p.Purger}, Refreshes: p.orders, Private: p.Private,
		Readahead: p.Readahead, Usage: p.disk.Usage, Inventories: p.inventories,
		Metrics: p.metrics, Logger: p.log,
	})
	copied.Use(p.node)
	writes.UseJournal(p.disk)
	if p.archiver != nil {
		p.archiver.Use(p.node, p.databaseOf)
		p.tasks = append(p.tasks, p.archiver.Run)
	}
	p.publisher = p.newPublisher(verifier)
	p.tasks = append(p.tasks, p.publisher.Run)
	p.drops = append(p.drops, p.node.Drop)
	node.RegisterDisk(p.Metrics, p.disk.Usage)
	p.Scrubber = scrub.New(scrub.Config{
		Disk: p.disk, Node: p.node, Copies: others, Nodes: p.conns, Announce: copied.Tell, Metrics: p.Metrics, Logger: p.log,
	})
	p.hot = hot.New(hot.Config{Self: p.ID, Region: p.Region, View: p.members.View, Nodes: p.conns, Metrics: p.Metrics, Logger: p.log})
	p.hot.Use(p.node)
	p.tasks = append(p.tasks, p.Purger.Run, p.modules.Run, others.Run, p.Scrubber.Run, p.hot.Run, func(ctx context.Context) error { return p.watchDisk(ctx, compared.Wake) },
		func(ctx context.Context) error { return p.Purges.WatchLifted(ctx, compared.Wake) })
	p.services(copied, compared, held, p.auditor(others))
	return nil
}

// purges are what a node asks: what is purged, and whether that is known yet.
type purges struct {
	*purge.Set

	keeper *purge.Keeper
}

func (p purges) Wait(ctx context.Context) error { return p.keeper.Wait(ctx) }

// keepCopies sees to it that what the node stores is at other nodes too, and finds what has
// come to some of them only.
func (p *Process) keepCopies(orphans *antientropy.Orphans) (*copies.Keeper, *antientropy.Comparer) {
	var pulls copies.Nodes = p.conns
	if p.machine.Pulls != nil {
		pulls = p.machine.Pulls(pulls)
	}
	copied := copies.New(copies.Config{
		Self: p.ID, Region: p.Region, View: p.members.View, Nodes: pulls, Store: p.disk, Documents: p.disk, Dir: filepath.Join(p.DataDir, hintsDir),
		Rate: p.machine.PullRate, Declines: p.declines, OnConflict: p.conflict, OnView: p.sync.Observe, Caller: p.caller, Metrics: p.Metrics, Logger: p.log,
	})
	compared := antientropy.New(antientropy.Config{
		Self: p.ID, Region: p.Region, View: p.members.View, Changed: p.members.Changed, Nodes: p.conns, Store: p.disk, Pulls: copied, Hints: copied,
		Orphans: orphans, Declines: p.declines, OnConflict: p.conflict, OnView: p.sync.Observe, Caller: p.caller, Metrics: p.Metrics, Logger: p.log,
	})
	p.tasks = append(p.tasks, copied.Run, compared.Run)
	return copied, compared
}

// declines tells of announced objects that the disk does not want: any while it is
// read-only, what was purged, and what it has evicted though the other node had it at that
// time.
func (p *Process) declines(t target.Target, theirs *ringmodv1.Copy) bool {
	if p.disk.ReadOnly() != nil || p.Purges.Purged(t.String()) {
		return true
	}
	gone := p.disk.Evicted(t.String())
	return !gone.IsZero() && theirs.GetStoredAge().AsDuration() > time.Since(gone)
}

// conflict has the scrubber, which is made later, decide between two copies.
func (p *Process) conflict(t target.Target, holder string, theirs *ringmodv1.Copy) {
	p.Scrubber.Conflict(t, holder, theirs)
}

// coordinates returns whether this node is the first to ask upstream for a target. So is one that has just
// started and knows of no node.
func coordinates(others *peer.Peers) func(t target.Target) bool {
	return func(t target.Target) bool {
		first := others.Coordinators(t)
		return len(first) == 0 || first[0].Self
	}
}

// auditor finds out whether upstream still says of versions what it said when they came.
func (p *Process) auditor(others *peer.Peers) *audit.Auditor {
	a := audit.New(audit.Config{Disk: p.disk, Upstream: p.outside, Metrics: p.Metrics, Logger: p.log, Mine: coordinates(others)})
	p.tasks, p.audits = append(p.tasks, a.Run), a
	return a
}

// services builds the gRPC server with what a node offers.
func (p *Process) services(copied *copies.Keeper, compared *antientropy.Comparer, held *inventory.Inventory, audits *audit.Auditor) {
	streams := &admin.Streams{}
	intercept := []grpc.StreamServerInterceptor{streams.Intercept}
	if p.machine.Intercept != nil {
		intercept = append(intercept, p.machine.Intercept)
	}
	p.grpc = grpc.NewServer(slices.Concat(
		wire.ServerOptions(p.pool), spans.ServerOptions(p.tracers), p.creds.ServerOptions(), []grpc.ServerOption{grpc.ChainStreamInterceptor(intercept...)},
	)...)
	p.health = grpchealth.NewServer()
	p.Life = life.New(life.Config{Membership: p.Membership, Conns: p.conns, Copies: compared, Streams: streams.Running, OnReady: p.tellReady, Metrics: p.Metrics, Logger: p.log})
	p.tellReady(false)
	visitor := polite.NewKeeper(polite.KeeperConfig{
		Self: p.ID, Region: p.Region, Hosts: p.hosts, View: p.members.View, Changed: p.members.Changed, Nodes: p.conns, Seeded: len(p.Join) > 0, Logger: p.log,
	})
	p.tasks = append(p.tasks, visitor.Run)
	node.Register(p.grpc, node.ServiceConfig{
		Cache: p.node, Holder: p.node, Heat: p.hot, Index: p.modules, Metrics: p.metrics, Pool: p.pool, View: p.stamp, OnView: p.sync.Observe, Caller: p.caller,
		OnDamaged: p.Scrubber.Suspect, Ending: p.ending, Logger: p.log,
	})
	refreshes := &admin.Refreshes{Orders: p.orders, Renewer: p.node, Followers: p.Membership.Watchers}
	node.RegisterPeer(p.grpc, node.PeerParts{Announcer: copied, Comparer: compared, Purger: p.Purger, Outdater: refreshes, Visitor: visitor, Index: p.modules, Finder: p.finder})
	member.Register(p.grpc, p.Membership)
	p.local = &admin.Local{
		Version: Version(), Started: time.Now(), View: p.members.View, Usage: p.disk.Usage, Fills: p.node.Fills, Streams: streams, Copies: copied,
		Compared: compared, Moved: p.Life.Moved, Hosts: p.hosts, Databases: p.dbs, Replicas: p.Replicas, Certificates: p.certificates,
		Gateways: p.gateways, ClosedPorts: p.closedPorts, Upstreams: p.outside.Hosts(),
		Archive: p.archiveReport(),
	}
	var archived func(ctx context.Context, n modname.Name) []string
	if p.archiver != nil {
		archived = p.archiver.Versions
	}
	p.operator = admin.Register(p.grpc, admin.Config{
		Self: p.ID, Membership: p.Membership, Conns: p.conns, Holder: p.node, Leaver: p.Life, Scrubber: p.Scrubber, Auditor: audits, Inventory: held, Archived: archived,
		Purger: p.Purger, Filler: p.node, Refreshes: refreshes, Publisher: indexing{p.publisher, p.modules}, Ending: p.ending, Logger: p.log,
		Reporter: p.local, Archive: p.adminArchive(), Room: p.disk.Room,
	})
	healthpb.RegisterHealthServer(p.grpc, p.health)
	reflection.Register(p.grpc)
}

// indexing publishes versions, and puts them into the module index.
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

// readyService is the name under which the health service tells what /readyz does.
// The health of the whole server, "", is another thing: others must call a node that is
// up, ready or not.
const readyService = "ready"

func (p *Process) tellReady(now bool) { p.health.SetServingStatus(readyService, serving(now)) }

func serving(now bool) healthpb.HealthCheckResponse_ServingStatus {
	if now {
		return healthpb.HealthCheckResponse_SERVING
	}
	return healthpb.HealthCheckResponse_NOT_SERVING
}

// stamp tells others which view this member has.
func (p *Process) stamp() (digest, seq uint64) {
	v := p.members.View()
	return v.Digest(), v.Seq()
}
