package download

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/modcache"
	"github.com/ringmod/ringmod/internal/work"
)

const lockRetry = 50 * time.Millisecond

var errNoZip = errors.New("no intact zip is cached")

// Recheck returns the damage that remains in the skipped versions after "go mod download", which
// does not look at extracted files. Damage that matches modcache.ErrDamagedZip does not affect builds.
func (d *Downloader) Recheck(ctx context.Context) (remaining []error) {
	for _, s := range d.result.Skipped {
		entry, err := d.cache.Entry(s.Module)
		if err != nil {
			continue // the go command reports an invalid name
		}
		damage := entry.Damage()
		if damage != nil && !errors.Is(damage, modcache.ErrDamagedZip) {
			// The go command may have fetched the zip, or another process may be repairing the version.
			repair := func() error { return entry.AddSource(ctx, "", func(*os.File) error { return errNoZip }) }
			for err = repair(); errors.Is(err, modcache.ErrLocked) && work.Sleep(ctx, lockRetry) == nil; {
				err = repair()
			}
			if err == nil {
				continue
			}
		}
		if damage != nil {
			remaining = append(remaining, fmt.Errorf("%s: %w; the repair failed: %w", s.Module, damage, cmp.Or(err, s.Reason)))
		}
	}
	return remaining
}
