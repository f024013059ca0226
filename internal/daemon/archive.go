package daemon

import (
	"cmp"
	"context"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/settings"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/archive"
	"github.com/ringmod/ringmod/node/archiver"
	"github.com/ringmod/ringmod/node/peer"
	"github.com/ringmod/ringmod/node/purge"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/node/sumdb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// openArchive opens that of --archive, if there is one. It hears of what is committed to the store
// that comes back; kept is what fills read it by.
func (p *Process) openArchive(objects store.Store, others *peer.Peers) (_ store.Store, kept node.Archive, err error) {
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
	})
	return p.archiver.Store(objects), p.archiver, nil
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
		r := &ringmodv1.ArchiveReport{Url: p.Archive, Objects: uint64(s.Objects), Bytes: uint64(s.Bytes), Trouble: s.Trouble}
		if s.Oldest > 0 {
			r.Lag = durationpb.New(s.Oldest)
		}
		if s.Trouble != "" {
			r.TroubleAge = durationpb.New(s.Since)
		}
		return r
	}
}

// archived returns what tells purges which versions the archive has; nil where there is none.
func (p *Process) archived() purge.Counter {
	if p.Archive == "" {
		return nil
	}
	return func(ctx context.Context, name string, prefix bool) ([]string, bool, error) {
		return p.archiver.Matching(ctx, name, prefix)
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
	if !first {
		if data := a.archive.Text(ctx, t, time.Time{}); data != nil {
			return data, nil
		}
	}
	if tile, bad := tlog.ParseTilePath(t.Rest); t.Kind == target.SumdbTile && bad == nil && tile.L >= 0 {
		if data := a.archive.Wider(ctx, t, tile.W*tlog.HashSize); data != nil {
			return data, nil
		}
	}
	return nil, err
}
