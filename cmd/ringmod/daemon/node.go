package daemon

import (
	"context"
	"fmt"
	"log/slog"

	"golang.org/x/sync/errgroup"

	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/consistency/recordlog"
	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	"github.com/ringmod/ringmod/internal/vulndb/vulnsync"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/admin"
	"github.com/ringmod/ringmod/node/antientropy"
	"github.com/ringmod/ringmod/node/archiver"
	"github.com/ringmod/ringmod/node/audit"
	"github.com/ringmod/ringmod/node/direct"
	"github.com/ringmod/ringmod/node/holdings"
	"github.com/ringmod/ringmod/node/hotcopy"
	"github.com/ringmod/ringmod/node/lifecycle"
	"github.com/ringmod/ringmod/node/local"
	"github.com/ringmod/ringmod/node/modindex"
	"github.com/ringmod/ringmod/node/peer"
	"github.com/ringmod/ringmod/node/replicaloss"
	"github.com/ringmod/ringmod/node/scrub"
	"github.com/ringmod/ringmod/node/sourcecheck"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	tombstonesFile = "tombstones"
	directDir      = "direct"
	hintsDir       = "hints"
	catalogFile    = "archive-catalog"
)

// NodeRole is the part of a process that stores modules and serves them over gRPC.
type NodeRole struct {
	*base

	Life     *lifecycle.Life
	Purger   *purge.Keeper
	Scrubber *scrub.Scrubber

	node       *node.Node
	disk       Disk
	writes     *local.WriteBehind
	others     *peer.Peers
	auditor    *audit.Auditor
	vcs        *direct.Direct // nil in a simulation
	hot        *hotcopy.Keys
	modules    *modindex.Keeper
	vulnDB     *vulnsync.Updater
	server     *rpcServer
	admin      ringmodv1.AdminServiceServer
	reporter   admin.Reporter
	presence   *presence.Registry
	revisions  *revisions.Node
	placements *replicaloss.Tracker
	regions    *antientropy.Copier // nil without --copy all
}

// lateComponents links components to those that are built after them. Most calls happen only once the node runs, and
// go through node. The store's own tasks start earlier, and do without the other three until they exist.
type lateComponents struct {
	node     work.Late[*NodeRole]
	vcs      work.Late[*direct.Direct]   // nil in a simulation
	archiver work.Late[*archiver.Keeper] // nil without an archive
	records  work.Late[*recordlog.Log]
}

func (l *lateComponents) paths() pkgpath.Paths { return l.node.Get().node.Paths() }

// stored records the hash of a committed object. The store can recover files before the record log exists, which
// then finds them in the store's log of changes.
func (l *lateComponents) stored(e store.Entry) { l.records.OrZero().Stored(e) }

func openNode(ctx context.Context, b *base, log *slog.Logger) (*NodeRole, error) {
	later := &lateComponents{}
	stored, err := b.openStorage(log, later) // must come first, because it locks the data directory
	if err != nil {
		return nil, err
	}
	newDisk := isNew(stored.disk)
	if err := b.openMember(ctx, log, nodeHooks(&later.node, newDisk)); err != nil {
		return nil, err
	}
	b.learnPrivate(ctx, stored.disk.Tables())
	b.openProber(stored.disk, later.paths)
	vcs, err := b.openDirect(stored.disk, later)
	if err != nil {
		return nil, err
	}
	later.vcs.Set(vcs)
	if err := b.openUpstream(ctx, sourcecheck.NewVCS(vcs, later.paths, func() Upstream { return b.upstream }, b.refreshes, b.log)); err != nil {
		return nil, err
	}

	server := b.newRPCServer()
	purger := b.newPurger(stored, later)
	replicas := b.newReplication(stored, later)
	sources := b.newSources(server.services, stored.disk, vcs, later.paths)
	archived, err := b.openArchive(stored, sources.peers, purger)
	if err != nil {
		return nil, err
	}
	later.archiver.Set(archived.keeper)
	modules := b.newModuleIndex(stored.disk, server.ending)
	cached, err := b.openCache(stored, replicas.copies, sources, archived, purger, modules, later) //nolint:contextcheck // the journal outlives this call
	if err != nil {
		return nil, err
	}
	scrubber := b.newScrubber(stored.disk, cached.node, sources.peers, replicas.copies, archived)
	auditor := b.newAuditor(stored, sources.peers, replicas.copies)

	vulnDB, err := b.openVulnDB(server.services, cached.dbs) //nolint:contextcheck // it reads only a local file
	if err != nil {
		return nil, err
	}
	b.serveDaily(server.services, stored.disk)
	downloads := b.serveUsage(server.services, stored.disk)
	detector := b.serveLicenses(server.services, stored.disk, cached, archived)
	b.run("address-check", b.watchAddress)
	b.serveAges(server.services, cached, sources.peers)
	conflicts := holdings.Conflicts{Cluster: b.holdings, Own: cached.node.Holding, Resolve: scrubber.Conflict, Suspects: cached.suspects}
	b.run("conflicts", conflicts.Run)

	n := &NodeRole{
		base:     b,
		Life:     b.newLifecycle(server, replicas.comparer, downloads),
		Purger:   purger,
		Scrubber: scrubber,
		node:     cached.node,
		disk:     stored.disk,
		writes:   cached.writes,
		others:   sources.peers,
		auditor:  auditor,
		hot:      b.newHotKeys(cached.node),
		modules:  modules,
		vulnDB:   vulnDB,
		vcs:      vcs,
		server:   server,
	}
	n.presence = n.trackPresence()
	b.serveQueries(server.services, n.presence, stored.disk, cached.writes, archived, downloads, vulnDB, detector, auditor)
	refreshes := n.servePeers(replicas)
	n.regions = n.copyRegions(replicas)
	n.placements = n.trackPlacements(newDisk)
	n.revisions = n.serveSettings(ctx, newDisk)
	n.serveBackups(cached.records, downloads, sources.peers, n.serveBundles())
	n.reporter = n.newReporter(replicas, sources, archived, cached.dbs) //nolint:contextcheck // reports are made later
	n.admin = n.serveAdmin(stored, cached, archived, replicas.copies, refreshes)
	n.watchReplication(replicas)
	b.run("disk-watch", func(ctx context.Context) error { return n.watchDisk(ctx, replicas.comparer.Wake) })
	b.run("git-check", n.checkGit)
	b.Metrics.MustRegister(promutil.Live(n.collectRepositoryMetrics))
	later.node.Set(n)
	return n, nil
}

// Backlog returns the number of versions and modules that the node has yet to prepare for an outage.
func (n *NodeRole) Backlog() int { return n.node.Backlog() }

func (n *NodeRole) ready() error {
	if err := n.disk.Dead(); err != nil {
		return err
	}
	if n.advertised.Lost() {
		return fmt.Errorf("this machine no longer has the advertised address %s: restore it, or correct --advertise-addr and restart",
			n.Membership.GossipAddr().Addr())
	}
	return n.Life.Ready()
}

// drain stops the gRPC server and waits until active calls finish or ctx ends. Running fills may
// continue for up to FillGrace.
func (n *NodeRole) drain(ctx context.Context) {
	n.server.health.Shutdown()
	close(n.server.ending)
	abortCalls := context.AfterFunc(ctx, n.server.grpc.Stop)
	defer abortCalls()
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	var fills errgroup.Group
	fills.Go(func() error {
		abortFills := context.AfterFunc(ctx, func() { _ = n.node.Run(canceled, 0) })
		defer abortFills()
		return n.node.Run(canceled, FillGrace)
	})
	n.server.grpc.GracefulStop()
	_ = fills.Wait()
	n.daily.Finish(ctx)
}
