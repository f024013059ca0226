package archiver

import (
	"context"
	"errors"
	"io/fs"

	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/target"
)

// lostTable has the rows of ContentsTable for the published versions whose zip a listing has lacked.
// A row stays until the archive has the zip again, or the version is purged.
const lostTable = "lost-published"

// goneVersions describes the published versions that have no copy left.
type goneVersions struct {
	example string // the name of a zip
	count   int    // at most contentsPage; only the example is known to be on no node
}

// checkPublished updates lostTable and k.gone. It stops at the first version that is gone, so that a large
// loss costs few requests. If it cannot find out, the previous result stands.
func (k *Keeper) checkPublished(ctx context.Context) {
	for from, more := "", true; more; more = from != "" {
		rows, next, err := k.cfg.Tables.Scan(lostTable, from, contentsPage)
		for i := 0; i < len(rows) && err == nil; i++ {
			var isGone bool
			if isGone, err = k.isGone(ctx, rows[i]); isGone {
				k.gone.Store(&goneVersions{rows[i].Key + ".zip", len(rows) - i})
				return
			}
		}
		if from = next; err != nil {
			k.log.DebugContext(ctx, "cannot check the published versions that the archive has lost", "err", err)
			return
		}
	}
	k.gone.Store(nil)
}

// isGone reports whether neither the archive nor a node has the zip of a row. It deletes an obsolete row.
func (k *Keeper) isGone(ctx context.Context, row table.Row) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, slowTimeout)
	defer cancel()
	zip, err := target.Parse(row.Key + ".zip")
	if _, isCurrent := k.contents.Decode(zip.Module(), row.Value); err != nil || !isCurrent {
		return false, k.cfg.Tables.Apply(table.Delete(lostTable, row.Key))
	}
	archived, err := k.store.Open(ctx, zip.String())
	if err == nil {
		_ = archived.Body.Close()
		return false, k.cfg.Tables.Apply(table.Delete(lostTable, row.Key))
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	if cached, err := k.cfg.Disk.Open(ctx, zip.String()); err == nil {
		return false, cached.File.Close()
	}
	return k.cfg.Copied == nil || !k.cfg.Copied(ctx, zip), nil
}
