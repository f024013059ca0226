package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/inventory"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/antientropy"
	"github.com/ringmod/ringmod/node/audit"
	"github.com/ringmod/ringmod/node/copies"
	"github.com/ringmod/ringmod/node/docindex"
	"github.com/ringmod/ringmod/node/fill"
	"github.com/ringmod/ringmod/node/peer"
	"github.com/ringmod/ringmod/node/scrub"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// storage is a node's open data directory.
type storage struct {
	disk      Disk
	inventory *inventory.Inventory
	documents *docindex.Index
	orphans   *antientropy.Orphans
	verifier  *verify.Verifier // shared by fills and the inspector, so that they use the same workers
	inspector *fill.Inspector
	purgeFile purge.File
	purges    purge.State // as loaded from purgeFile
}

// openStorage opens the data directory and sets b.Purges.
func (b *base) openStorage(log *slog.Logger, later *lateComponents) (s storage, err error) {
	if err := b.CheckDataDir(); err != nil {
		return s, err
	}
	s = storage{orphans: &antientropy.Orphans{}, verifier: verify.New(0), purgeFile: purge.File(filepath.Join(b.DataDir, tombstonesFile))}
	s.inspector = fill.NewInspector(s.verifier)
	if s.purges, err = s.purgeFile.Load(log); err != nil {
		return s, err
	}
	if s.purges.DamagedLine > 0 && b.IsStandalone() { // the purged versions would be served again
		return s, fmt.Errorf("%s: line %d is corrupt, and no other node has its purge: delete the line, start the node, and repeat that purge",
			s.purgeFile, s.purges.DamagedLine)
	}
	b.Purges = purge.Restore(s.purges)
	open := b.machine.OpenDisk
	if open == nil {
		open = func(cfg store.DiskConfig) (Disk, error) { return store.OpenDisk(cfg) }
	}
	s.disk, err = open(store.DiskConfig{
		Dir:      b.DataDir,
		Limit:    b.Limit,
		Purged:   b.Purges.Purged,
		Class:    s.orphans.ClassOf(node.ClassOf(b.private.Own())),
		NoSource: b.HasNoSource(),
		Place:    antientropy.Place,
		Inspect:  s.inspector.Inspect,
		Tasks:    &b.periodic,
		Logger:   log,
		Archive:  b.WritableArchive(),
		Disposable: func() int64 {
			if vcs := later.vcs.OrZero(); vcs != nil {
				return vcs.CloneBytes()
			}
			return 0
		},
		Archiving: func() bool {
			keeper := later.archiver.OrZero()
			return keeper == nil || keeper.Hurry()
		},
	})
	if err != nil {
		return s, dataDirError(err)
	}
	b.closers = append(b.closers, func() { _ = s.disk.Close() })
	// Older releases left these to the umask. The store restricts its own entries.
	err = sysfile.Restrict(b.DataDir, sysfile.Group|sysfile.Others, directDir, hintsDir, tombstonesFile, tombstonesFile+".damaged")
	if err != nil {
		return s, dataDirError(err)
	}
	node.RegisterDisk(b.Metrics, s.disk.Usage)
	s.inventory = inventory.New(s.disk)
	s.documents = newDocumentIndex(s.disk)
	return s, nil
}

func (b *base) newPurger(s storage, later *lateComponents) *purge.Keeper {
	cfg := purge.Config{
		Self:    b.ID,
		Set:     b.Purges,
		State:   s.purges,
		File:    s.purgeFile,
		View:    b.members.View,
		Changed: b.members.Changed,
		Nodes:   b.conns,
		Disk:    s.disk,
		Seeded:  b.peers.Seeded,
		Told:    b.drop,
		Held:    s.inventory.Matching,
		Stat:    s.disk.Stat,
		Metrics: b.Metrics,
		Logger:  b.log,
	}
	if b.Archive != "" {
		cfg.Archived = func(ctx context.Context, name string, prefix bool) ([]string, bool, error) {
			return later.archiver.Get().Matching(ctx, name, prefix)
		}
		cfg.DeleteArchived = func(ctx context.Context, all []purge.Tombstone) error { return later.archiver.Get().Purge(ctx, all) }
		cfg.LiftArchived = func(ctx context.Context, all []purge.Tombstone) error { return later.archiver.Get().Lift(ctx, all) }
	}
	purger := purge.New(cfg)
	b.run("purges", purger.Run)
	return purger
}

// replication copies new objects to their replicas, and finds missing ones by anti-entropy.
type replication struct {
	copies   *copies.Keeper
	comparer *antientropy.Comparer
}

func (b *base) newReplication(s storage, later *lateComponents) replication {
	var pulls copies.Nodes = b.conns
	if b.machine.Pulls != nil {
		pulls = b.machine.Pulls(pulls)
	}
	declines := func(t target.Target, theirs *ringmodv1.Copy) bool { return b.declines(s.disk, t, theirs) }
	conflict := func(t target.Target, holder string, theirs *ringmodv1.Copy) {
		later.node.Get().Scrubber.Conflict(t, holder, theirs)
	}
	copier := copies.New(copies.Config{
		Self:       b.ID,
		Region:     b.Region,
		View:       b.members.View,
		Nodes:      pulls,
		Store:      s.disk,
		Documents:  s.disk,
		Keeps:      s.disk,
		Dir:        filepath.Join(b.DataDir, hintsDir),
		Rate:       b.machine.PullRate,
		Serving:    func() bool { return later.node.Get().node.Serving() },
		Declines:   declines,
		OnConflict: conflict,
		OnView:     b.sync.Observe,
		Caller:     b.caller,
		Metrics:    b.Metrics,
		Logger:     b.log,
	})
	comparer := antientropy.New(antientropy.Config{
		Self:         b.ID,
		Region:       b.Region,
		View:         b.members.View,
		Changed:      b.members.Changed,
		Nodes:        b.conns,
		Store:        s.disk,
		Keeps:        s.disk,
		Pulls:        copier,
		Hints:        copier,
		Documents:    s.documents,
		Orphans:      s.orphans,
		PullUnused:   b.cannotRefetch(),
		HasSpareRoom: func() bool { return hasSpareRoom(s.disk.Usage()) },
		Unflushed:    func() bool { return len(later.node.Get().writes.Names("")) > 0 },
		Declines:     declines,
		OnConflict:   conflict,
		OnView:       b.sync.Observe,
		Caller:       b.caller,
		Metrics:      b.Metrics,
		Logger:       b.log,
	})
	b.run("replication", copier.Run)
	b.run("anti-entropy", comparer.Run)
	b.run("lifted-purges", func(ctx context.Context) error { return b.Purges.WatchLifted(ctx, comparer.Wake) })
	return replication{copier, comparer}
}

// hasSpareRoom reports whether a disk is below 80% of its limit. Eviction frees space down to 85%,
// so a node that evicts does not copy unused objects only to evict them again.
func hasSpareRoom(u store.Usage) bool { return u.Limit == 0 || u.Taken-u.Hot < u.Limit/5*4 }

// declines reports whether this node should not pull another node's copy (theirs) of t: the disk is
// read-only, t is purged, or this node evicted t after that copy was stored and need not keep it.
func (b *base) declines(disk Disk, t target.Target, theirs *ringmodv1.Copy) bool {
	if disk.ReadOnly() != nil || b.Purges.Purged(t.String()) {
		return true
	}
	evictedAt := disk.Evicted(t.String())
	mustKeep := theirs.GetKeep() != nil && b.WritableArchive() == ""
	return !mustKeep && !evictedAt.IsZero() && theirs.GetStoredAge().AsDuration() > time.Since(evictedAt)
}

func (b *base) newScrubber(disk Disk, n *node.Node, others *peer.Peers, copier *copies.Keeper, a nodeArchive) *scrub.Scrubber {
	cfg := scrub.Config{
		Disk:     disk,
		Node:     n,
		Copies:   others,
		Nodes:    b.conns,
		Announce: copier.Tell,
		Metrics:  b.Metrics,
		Logger:   b.log,
	}
	if a.keeper != nil {
		cfg.Archive = a.keeper
	}
	scrubber := scrub.New(cfg)
	b.run("scrub", scrubber.Run)
	return scrubber
}

func (b *base) newAuditor(s storage, others *peer.Peers, copier *copies.Keeper) *audit.Auditor {
	keep := func(ctx context.Context, t target.Target) (err error) {
		if s.disk.KeepMark(t.String()).IsZero() {
			_, err = copier.Keep(ctx, t, store.KeepMark{Since: time.Now().UnixNano()})
		}
		return err
	}
	auditor := audit.New(audit.Config{
		Disk: s.disk, Source: b.upstream, Private: b.private, Mine: coordinates(others), Keep: keep, Metrics: b.Metrics, Logger: b.log,
	})
	b.run("audit", auditor.Run)
	mayFetch := !b.upstream.Offline() && b.Fetch != ring.FetchRemote
	if mayFetch && b.WritableArchive() == "" { // archived versions are evictable anyway
		releaser := &audit.Releaser{Disk: s.disk, Source: b.upstream, Private: b.private, Verifier: s.verifier, Logger: b.log}
		b.run("release", releaser.Run)
	}
	return auditor
}
