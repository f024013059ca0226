package daemon

import (
	"context"

	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/consistency/recordlog"
	"github.com/ringmod/ringmod/internal/modules/completion"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/archiver"
	"github.com/ringmod/ringmod/node/copies"
	"github.com/ringmod/ringmod/node/holdings"
	"github.com/ringmod/ringmod/node/hotcopy"
	"github.com/ringmod/ringmod/node/local"
	"github.com/ringmod/ringmod/node/modindex"
)

// nodeCache serves objects from the disk and fills misses.
type nodeCache struct {
	node     *node.Node
	writes   *local.WriteBehind
	dbs      []*sumdb.DB // the checksum databases; only the first is used to verify modules
	records  *recordlog.Log
	suspects holdings.Suspects
	quorum   holdings.Quorum
}

// openCache builds the components that serve a node's requests. It also sets later.records.
func (b *base) openCache(
	s storage, copier *copies.Keeper, r sources, a nodeArchive, purger *purge.Keeper, modules *modindex.Keeper, later *lateComponents,
) (nodeCache, error) {
	cfg := node.Config{
		Store:         store.Watch(copier.Store(), later.stored), // records the hashes of new files
		Documents:     indexedDocuments{copier.Documents(), s.documents},
		DocumentIndex: s.documents,
		Pacer:         b.newPacer(),
		Source:        r.upstream,
		Peers:         r.peers,
		Verifier:      s.verifier,
		Verified:      modules.Add,
		IndexedBelow:  modules.HasModuleBelow,
		ModulesBelow:  modules.ModulesBelow,
		Hangs:         r.hangs,
		Fills:         b.MaxFills(),
		Hot:           s.disk.Hot(),
		Used:          s.disk.Used,
		Requested:     s.disk.NoteRequest,
		Purges:        purges{b.Purges, purger},
		Refreshes:     b.refreshes,
		Private:       b.private.Own(),
		CheckPattern:  b.upstream.Guard.CheckPattern,
		IsDirect:      b.upstream.IsDirect,
		TagMoved: func(ctx context.Context, info target.Target, data []byte) error {
			return later.node.Get().auditor.CheckTag(ctx, info, data)
		},
		Readahead: b.Readahead,
		Usage:     s.disk.Usage,
		Metrics:   b.nodeMetrics,
		Logger:    b.log,
	}
	if a.keeper != nil {
		cfg.Store, cfg.Archive = a.keeper.Store(cfg.Store), a.keeper
	}
	if vcs := later.vcs.Get(); vcs != nil {
		cfg.RepositoryOf = vcs.RepositoryOf
	}
	if b.Durability > 1 {
		cfg.Copier = copier
	}
	writes := local.NewWriteBehind(cfg.Store, b.log)
	s.inventory.Use(writes.Names)
	dbs, err := b.openDatabases(r, a, &node.ChecksumFiles{Store: copier.Store(), Documents: s.disk, Writes: writes}, later)
	if err != nil {
		return nodeCache{}, err
	}
	s.inspector.Use(dbs, b.private.Own())
	cfg.Databases, cfg.Writes = dbs, writes

	suspects := holdings.NewSuspects()
	records := b.openRecords(s.disk, dbs, suspects)
	later.records.Set(records)
	b.holdings = &holdings.Cluster{
		Peers:      b.peers,
		Conns:      usableConns{b.conns},
		JoinError:  b.Membership.JoinError,
		Index:      modules.Versions,
		Retracting: records.Retracting,
		Purges:     b.Purges,
		Archives:   a.keeper != nil && !b.ArchiveReadOnly,
		Logger:     b.log,
	}
	quorum := holdings.Quorum{Cluster: b.holdings, Records: records, Member: b.members.Member, MayLackSeeds: b.patterns.MayLackSeeds}
	cfg.Records, cfg.Regions, cfg.Inventories = records, quorum, b.holdings.Inventories
	n := node.New(cfg)
	copier.Use(n)
	writes.UseJournal(s.disk)
	if a.keeper != nil {
		a.keeper.Use(n, func(path string) archiver.Database { return b.databaseOf(dbs, path) })
	}
	b.drops = append(b.drops, n.Drop)
	if !b.Offline && !b.upstream.Offline() {
		b.run("version-completion", n.CompleteVersions)
	}
	b.Metrics.MustRegister(completion.BacklogMetric("node", n.Backlog))
	promutil.To(b.Metrics).Gauge("ringmod_completion_postponed", "Versions and modules whose files a node has failed to fetch for an outage, and will try again.",
		func() float64 { return float64(n.Postponed()) })
	return nodeCache{n, writes, dbs, records, suspects, quorum}, nil
}

// purges extends purge.Set with a Wait method, which awaits the first purge exchange with peers.
type purges struct {
	*purge.Set

	keeper *purge.Keeper
}

func (p purges) Wait(ctx context.Context) error { return p.keeper.Wait(ctx) }

func (b *base) newModuleIndex(disk Disk, ending <-chan struct{}) *modindex.Keeper {
	index := modindex.New(modindex.Config{
		Self:    b.ID,
		Disk:    disk,
		View:    b.members.View,
		Changed: b.members.Changed,
		Nodes:   b.conns,
		Seeded:  b.peers.Seeded,
		Private: b.private.Own(),
		Purges:  b.Purges,
		Ending:  ending,
		Metrics: b.Metrics,
		Logger:  b.log,
	})
	b.run("module-index", index.Run)
	return index
}

func (b *base) newHotKeys(n *node.Node) *hotcopy.Keys {
	keys := hotcopy.New(hotcopy.Config{Node: n, Self: b.ID, Region: b.Region, View: b.members.View, Nodes: b.conns, Metrics: b.Metrics, Logger: b.log})
	b.run("hot-copies", keys.Run)
	return keys
}
