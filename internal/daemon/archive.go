package daemon

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/fanout"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/admin"
	"github.com/ringmod/ringmod/node/archive"
	"github.com/ringmod/ringmod/node/archiver"
	"github.com/ringmod/ringmod/node/peer"
	"github.com/ringmod/ringmod/node/publisher"
	"github.com/ringmod/ringmod/node/purge"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/node/sumdb"
	"github.com/ringmod/ringmod/node/verify"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// openArchive opens the store that --archive names, if any. Objects committed to the returned store
// are archived, and fills read the archive through kept.
func (n *NodeRole) openArchive(objects store.Store, others *peer.Peers, verifier *verify.Verifier) (_ store.Store, kept node.Archive, err error) {
	if n.Archive == "" {
		return objects, nil, nil
	}
	secure, err := trust(n.log)
	if err != nil {
		return nil, nil, err
	}
	place, err := archive.Open(archive.Config{URL: n.Archive, TLS: secure, Encryption: n.ArchiveEncryption, KMSKeyID: n.ArchiveKMSKeyID})
	if err != nil {
		return nil, nil, settings.Usagef("--archive: %w", err)
	}
	place = cmp.Or(n.machine.Archive, place)
	n.archive = place
	n.archiver = archiver.New(archiver.Config{
		Archive: place, Disk: n.disk, Purges: n.Purges, Mine: coordinates(others), Metrics: n.Metrics, Logger: n.log,
		URL: n.Archive, ReadOnly: n.ArchiveReadOnly, Catalog: filepath.Join(n.DataDir, catalogFile), Verifier: verifier, Peers: n.askCatalogs,
		Tables: n.disk.Tables(), Private: n.Private,
		Ready: func(ctx context.Context) error { return n.Purger.Wait(ctx) },
	})
	n.archiving.Store(n.archiver)
	return n.archiver.Store(objects), n.archiver, nil
}

// writableArchive returns the URL of the archive that this node writes to, or "".
func (o *Options) writableArchive() string {
	if o.ArchiveReadOnly {
		return ""
	}
	return o.Archive
}

// hurryArchiver is store.DiskConfig.Archiving. The disk opens before the archiver exists.
func (n *NodeRole) hurryArchiver() bool {
	keeper := n.archiving.Load()
	return keeper == nil || keeper.Hurry()
}

const catalogTimeout = 2 * time.Second

// askCatalogs is archiver.Config.Peers.
func (n *NodeRole) askCatalogs(ctx context.Context, name string) []ringmodv1.ArchivePresence {
	view := n.members.View()
	if view == nil {
		return []ringmodv1.ArchivePresence{ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_UNSPECIFIED}
	}
	var others []string
	for _, m := range view.Members() {
		if m.ID != n.ID {
			others = append(others, m.ID)
		}
	}
	var presences []ringmodv1.ArchivePresence
	for _, r := range fanout.All(ctx, others, fanout.Call[*ringmodv1.StatResponse]{
		Conns: usableConns{n.conns}, Timeout: catalogTimeout, Logger: n.log,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (*ringmodv1.StatResponse, error) {
			return ringmodv1.NewCacheServiceClient(conn).Stat(ctx, &ringmodv1.StatRequest{Targets: []string{name}})
		},
	}) {
		presence := ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_UNSPECIFIED
		if holdings := r.Value.GetHoldings(); len(holdings) == 1 {
			presence = holdings[0].GetArchive()
		}
		presences = append(presences, presence)
	}
	return presences
}

// purgeArchive adds the archive to the configuration of purges. Its functions run after openArchive.
func (n *NodeRole) purgeArchive(cfg purge.Config) purge.Config {
	if n.Archive == "" {
		return cfg
	}
	cfg.Archived = func(ctx context.Context, name string, prefix bool) ([]string, bool, error) {
		return n.archiver.Matching(ctx, name, prefix)
	}
	cfg.DeleteArchived = func(ctx context.Context, all []purge.Tombstone) error { return n.archiver.Purge(ctx, all) }
	cfg.LiftArchived = func(ctx context.Context, all []purge.Tombstone) error { return n.archiver.Lift(ctx, all) }
	return cfg
}

func (n *NodeRole) adminArchive() *admin.Archive {
	if n.archiver == nil {
		return nil
	}
	a := &admin.Archive{Published: n.archiver.Published}
	if !n.ArchiveReadOnly {
		a.Secure = n.archiver.Secure
	}
	return a
}

func (n *NodeRole) newPublisher(verifier *verify.Verifier) *publisher.Publisher {
	cfg := publisher.Config{Archive: n.archive, Node: n.node, Purges: n.Purges, Verifier: verifier, ReadOnly: n.ArchiveReadOnly, Logger: n.log}
	if n.archiver != nil {
		cfg.Guarded, cfg.Secure = n.archiver.Archive(), n.archiver.Secure
	}
	return publisher.New(cfg)
}

// databaseOf returns the checksum database by which a module is verified.
func (n *NodeRole) databaseOf(path string) archiver.Database {
	if len(n.dbs) == 0 || module.MatchPrefixPatterns(n.Private, path) {
		return archiver.Database{}
	}
	return archiver.Database{Name: n.dbs[0].Name(), Key: n.dbs[0].Key()}
}

func (n *NodeRole) archiveReport() func() *ringmodv1.ArchiveReport {
	if n.archiver == nil {
		return nil
	}
	return func() *ringmodv1.ArchiveReport {
		s := n.archiver.State()
		r := &ringmodv1.ArchiveReport{
			Url: n.Archive, Objects: uint64(s.Objects), Bytes: uint64(s.Bytes), Trouble: s.Trouble,
			BadFiles: uint64(s.BadFiles), BadFile: s.BadFile, ForeignFile: s.ForeignFile, Id: s.ID, ReadOnly: n.ArchiveReadOnly,
		}
		if u := n.disk.Usage(); u.EvictedUnarchived > 0 {
			r.EvictedObjects, r.EvictedAge = uint64(u.EvictedUnarchived), durationpb.New(time.Since(u.LastEvictedUnarchived))
		}
		if s.Oldest > 0 {
			r.Lag = durationpb.New(s.Oldest)
		}
		if s.Trouble != "" {
			r.TroubleAge = durationpb.New(s.Since)
		}
		return r
	}
}

// withArchive adds the archive as a source of a checksum database's files.
func (n *NodeRole) withArchive(remote sumdb.Remote) sumdb.Remote {
	if n.archiver == nil {
		return remote
	}
	given, _ := lru.New[string, bool](givenKept)
	return archivedDatabase{remote, n.archiver, given}
}

// givenKept is the number of requested checksum database files that are remembered.
const givenKept = 4096

// archivedDatabase reads immutable files from the archive first, because it is closer and
// available when the database is not. The caller verifies them. A repeated request means that
// the file was invalid or lost, so it goes to the database first.
type archivedDatabase struct {
	sumdb.Remote

	archive *archiver.Keeper
	given   *lru.Cache[string, bool]
}

// Fetch implements sumdb.Remote.
func (a archivedDatabase) Fetch(ctx context.Context, t target.Target) ([]byte, error) {
	again, _ := a.given.ContainsOrAdd(t.String(), true)
	first := !again && t.Kind.Immutable()
	if first {
		if data := a.archive.Text(ctx, t, time.Time{}); data != nil {
			return data, nil
		}
	}
	data, err := a.Remote.Fetch(ctx, t)
	if err == nil || ctx.Err() != nil || cache.ReasonOf(err) == cache.Mismatch {
		return data, err
	}
	offline := cache.ReasonOf(err) == cache.NotCached // the archive is the only source
	data, unknown := a.archive.ReadText(ctx, t, time.Time{}, offline)
	if unknown == nil {
		return data, nil
	}
	if offline && !errors.Is(unknown, fs.ErrNotExist) {
		return nil, unknown
	}
	if tile, bad := tlog.ParseTilePath(t.Rest); t.Kind == target.SumdbTile && bad == nil && tile.L >= 0 {
		if data := a.archive.Wider(ctx, t, tile.W*tlog.HashSize); data != nil {
			return data, nil
		}
	}
	return nil, err
}
