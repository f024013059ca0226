package sumdb

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

// importHead verifies the head that an import supplies, and keeps it if it is newer. Unlike refresh, it
// is not rate limited, and its result is not attributed to the database.
func (d *DB) importHead(ctx context.Context, o cacheapi.Options) error {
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

// adoptImportedHead tries to advance to the newest head of the other nodes, because an import gives its head to only one.
func (d *DB) adoptImportedHead(ctx context.Context, o cacheapi.Options) {
	_, _ = d.shared(ctx, "adopt", o, func(ctx context.Context, o cacheapi.Options) ([]byte, error) { // after a failure, the current head stays
		if d.cfg.HeadFromMembers == nil || !d.beginAdoption() {
			return nil, nil
		}
		bounded, cancel := context.WithTimeout(ctx, recheckTimeout)
		defer cancel()
		h, err := d.open(d.cfg.HeadFromMembers(bounded))
		if err != nil {
			return nil, err
		}
		return nil, d.merge(ctx, h, o)
	})
}

// beginAdoption reports whether the other nodes may be queried again, and if so records the attempt.
func (d *DB) beginAdoption() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if time.Since(d.lastAdopted) < minRefreshInterval {
		return false
	}
	d.lastAdopted = time.Now()
	return true
}

// keepImported stores an imported tile under its own name, even though this node can derive it from a wider
// one. Requests for it go to the replicas of that name, which may not know the wider tile.
func (d *DB) keepImported(ctx context.Context, path string, data []byte, o cacheapi.Options) {
	if readsImport(o) && d.load(ctx, path) == nil {
		d.save(ctx, path, data, o)
	}
}
