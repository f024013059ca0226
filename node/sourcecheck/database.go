package sourcecheck

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/absence"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/lru"
	"github.com/ringmod/ringmod/node/archiver"
)

// WithArchive adds the archive, which may be nil, as a source of a checksum database's files.
func WithArchive(remote sumdb.FetchFunc, archive *archiver.Keeper) sumdb.FetchFunc {
	if archive == nil {
		return remote
	}
	return archivedDatabase{remote, archive, lru.New[string, bool](maxRememberedRequests)}.fetch
}

const maxRememberedRequests = 4096

// archivedDatabase reads a checksum database's immutable files from the archive first, since the
// archive is closer and works while the database is down. The caller verifies them. A repeated
// request suggests that the first copy was invalid or lost, so it goes to the database first.
type archivedDatabase struct {
	remote    sumdb.FetchFunc
	archive   *archiver.Keeper
	requested lru.Cache[string, bool]
}

func (a archivedDatabase) fetch(ctx context.Context, t target.Target, o cacheapi.Options) ([]byte, error) {
	repeated, _ := a.requested.ContainsOrAdd(t.String(), true)
	first := !repeated && t.Kind.Immutable()
	if first {
		if data := a.archive.Text(ctx, t, time.Time{}); data != nil {
			return data, nil
		}
	}
	data, err := a.remote(ctx, t, o)
	if err == nil || ctx.Err() != nil || cacheapi.ReasonOf(err) == cacheapi.Mismatch {
		return data, err
	}
	offline := cacheapi.ReasonOf(err) == cacheapi.NotCached // the node is offline, so the archive is the only source
	data, archiveErr := a.archive.ReadText(ctx, t, time.Time{}, offline)
	if archiveErr == nil {
		return data, nil
	}
	if offline && !errors.Is(archiveErr, fs.ErrNotExist) {
		return nil, absence.Combine(err, archiveErr)
	}
	if tile, parseErr := tlog.ParseTilePath(t.Rest); t.Kind == target.SumdbTile && parseErr == nil && tile.L >= 0 {
		if data := a.archive.Wider(ctx, t, tile.W*tlog.HashSize); data != nil {
			return data, nil
		}
	}
	return nil, err
}
