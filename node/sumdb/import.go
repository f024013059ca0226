package sumdb

import (
	"context"

	"github.com/ringmod/ringmod/internal/cacheapi/call"
)

// importHead verifies the head that an import supplies, and keeps it if it is newer. Unlike refresh, it
// is not rate limited, and its result is not attributed to the database.
func (d *DB) importHead(ctx context.Context, o call.Options) error {
	msg, err := d.fetch(ctx, d.cfg.Fetch, "latest", o)
	if err != nil {
		return err
	}
	h, err := d.open(msg)
	if err != nil {
		return err
	}
	return d.merge(ctx, h, o)
}

// keepImported stores an imported tile under its own name, even though this node can derive it from a wider
// one. Requests for it go to the replicas of that name, which may not know the wider tile.
func (d *DB) keepImported(ctx context.Context, path string, data []byte, o call.Options) {
	if d.readsImport(ctx, o) && d.load(ctx, path) == nil {
		d.save(ctx, path, data, o)
	}
}
