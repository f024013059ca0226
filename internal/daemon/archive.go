package daemon

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/config/settings"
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
	"github.com/ringmod/ringmod/ring"
)

// openArchive opens that of --archive, if there is one. It hears of what is committed to the store
// that comes back; kept is what fills read it by.
func (p *Process) openArchive(objects store.Store, others *peer.Peers, verifier *verify.Verifier) (_ store.Store, kept node.Archive, err error) {
	if p.Archive == "" {
		return objects, nil, nil
	}
	secure, err := trust(p.log)
	if err != nil {
		return nil, nil, err
	}
	place, err := archive.Open(archive.Config{URL: p.Archive, TLS: secure, Encryption: p.ArchiveEncryption, KMSKeyID: p.ArchiveKMSKeyID})
	if err != nil {
		return nil, nil, settings.Usagef("--archive: %w", err)
	}
	place = cmp.Or(p.machine.Archive, place)
	p.archive = place
	p.archiver = archiver.New(archiver.Config{
		Archive: place, Disk: p.disk, Purges: p.Purges, Mine: coordinates(others), Metrics: p.Metrics, Logger: p.log,
		URL: p.Archive, ReadOnly: p.ArchiveReadOnly, Catalog: filepath.Join(p.DataDir, catalogFile), Verifier: verifier, Peers: p.askCatalogs,
		Ready: func(ctx context.Context) error { return p.Purger.Wait(ctx) },
	})
	p.archiving.Store(p.archiver)
	return p.archiver.Store(objects), p.archiver, nil
}

// writableArchive returns the URL of the archive that this node writes to, or "".
func (o *Options) writableArchive() string {
	if o.ArchiveReadOnly {
		return ""
	}
	return o.Archive
}

// hurryArchiver is store.DiskConfig.Archiving. The disk opens before the archiver exists.
func (p *Process) hurryArchiver() bool {
	keeper := p.archiving.Load()
	return keeper == nil || keeper.Hurry()
}

const catalogTimeout = 2 * time.Second

// askCatalogs is archiver.Config.Peers.
func (p *Process) askCatalogs(ctx context.Context, name string) []ringmodv1.ArchivePresence {
	view := p.members.View()
	if view == nil {
		return []ringmodv1.ArchivePresence{ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_UNSPECIFIED}
	}
	others := slices.DeleteFunc(slices.Clone(view.Members()), func(m ring.Member) bool { return m.ID == p.ID })
	return askMembers(ctx, p, others, catalogTimeout, func(ctx context.Context, conn grpc.ClientConnInterface) ringmodv1.ArchivePresence {
		resp, err := ringmodv1.NewCacheServiceClient(conn).Stat(ctx, &ringmodv1.StatRequest{Targets: []string{name}})
		if err != nil || len(resp.GetHoldings()) != 1 {
			return ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_UNSPECIFIED
		}
		return resp.GetHoldings()[0].GetArchive()
	})
}

// purgeArchive adds the archive to the configuration of purges. Its functions run after openArchive.
func (p *Process) purgeArchive(cfg purge.Config) purge.Config {
	if p.Archive == "" {
		return cfg
	}
	cfg.Archived = func(ctx context.Context, name string, prefix bool) ([]string, bool, error) {
		return p.archiver.Matching(ctx, name, prefix)
	}
	cfg.DeleteArchived = func(ctx context.Context, all []purge.Tombstone) error { return p.archiver.Purge(ctx, all) }
	cfg.LiftArchived = func(ctx context.Context, all []purge.Tombstone) error { return p.archiver.Lift(ctx, all) }
	return cfg
}

func (p *Process) adminArchive() *admin.Archive {
	if p.archiver == nil {
		return nil
	}
	a := &admin.Archive{Published: p.archiver.Published}
	if !p.ArchiveReadOnly {
		a.Secure = p.archiver.Secure
	}
	return a
}

func (p *Process) newPublisher(verifier *verify.Verifier) *publisher.Publisher {
	cfg := publisher.Config{Archive: p.archive, Node: p.node, Purges: p.Purges, Verifier: verifier, ReadOnly: p.ArchiveReadOnly, Logger: p.log}
	if p.archiver != nil {
		cfg.Guarded, cfg.Secure = p.archiver.Archive(), p.archiver.Secure
	}
	return publisher.New(cfg)
}

// databaseOf returns the checksum database by which a module is verified.
func (p *Process) databaseOf(path string) archiver.Database {
	if len(p.dbs) == 0 || module.MatchPrefixPatterns(p.Private, path) {
		return archiver.Database{}
	}
	return archiver.Database{Name: p.dbs[0].Name(), Key: p.dbs[0].Key()}
}

func (p *Process) archiveReport() func() *ringmodv1.ArchiveReport {
	if p.archiver == nil {
		return nil
	}
	return func() *ringmodv1.ArchiveReport {
		s := p.archiver.State()
		r := &ringmodv1.ArchiveReport{
			Url: p.Archive, Objects: uint64(s.Objects), Bytes: uint64(s.Bytes), Trouble: s.Trouble,
			BadFiles: uint64(s.BadFiles), BadFile: s.BadFile, ForeignFile: s.ForeignFile, Id: s.ID, ReadOnly: p.ArchiveReadOnly,
		}
		if u := p.disk.Usage(); u.EvictedUnarchived > 0 {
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

// withArchive adds the archive to the ways to a checksum database.
func (p *Process) withArchive(remote sumdb.Remote) sumdb.Remote {
	if p.archiver == nil {
		return remote
	}
	given, _ := lru.New[string, bool](givenKept)
	return archivedDatabase{remote, p.archiver, given}
}

// givenKept is how many files of a checksum database are remembered that the archive has given.
const givenKept = 4096

// archivedDatabase asks the archive for what never changes, then the checksum database: the archive is
// near, and there when the database is not. Who asks proves what comes. What is asked for again was not
// good, or is lost: then the database comes first.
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
