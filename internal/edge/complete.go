package edge

import (
	"bytes"
	"context"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	// completionDelay lets the command that requested a zip go first. It may request the other files itself.
	completionDelay   = 3 * time.Second
	completionTimeout = time.Minute
	completionWorkers = 4
)

// storedZip is a zip whose other files the disk may lack.
type storedZip struct {
	target   target.Target
	verified bool // by the checksum database
	queued   time.Time
}

// queueCompletion schedules complete, unless it has already run for the zip in this process.
func (c *Cache) queueCompletion(zip target.Target, verified bool) {
	if zip.Kind != target.Zip {
		return
	}
	if known, _ := c.completed.ContainsOrAdd(zip.String(), true); !known && !work.TrySend(c.completions, storedZip{zip, verified, time.Now()}) {
		c.completed.Remove(zip.String())
	}
}

// complete stores the .mod file, .info file and checksum record of a zip, and its module's list, which another go command may
// need while the link is down. After a failure, the next use of the zip repeats it.
func (c *Cache) complete(ctx context.Context, zip storedZip) {
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()
	ready := work.Sleep(ctx, completionDelay-time.Since(zip.queued)) == nil && c.cfg.Connected()
	if !ready || cacheapi.IsOutage(c.fetchRest(ctx, zip)) || ctx.Err() != nil {
		c.completed.Remove(zip.target.String())
	}
}

func (c *Cache) fetchRest(ctx context.Context, zip storedZip) error {
	if err := c.fetchMetadata(ctx, zip.target.Module(), zip.verified); cacheapi.IsOutage(err) {
		return err
	}
	versions, err := resolve.Consulted(zip.target.Path, func(t target.Target) ([]byte, error) {
		saved := c.read(ctx, t.String()+savedSuffix)
		if bytes.Contains(saved.data, []byte(zip.target.Version)) {
			return saved.data, nil
		}
		obj, err := c.Get(ctx, cacheapi.Request{Target: t})
		return cacheapi.ReadAtMost(obj, err, maxBuffered)
	})
	for _, version := range versions {
		if err := c.fetchMetadata(ctx, module.Version{Path: zip.target.Path, Version: version}, zip.verified); cacheapi.IsOutage(err) {
			return err
		}
	}
	return err
}

func (c *Cache) fetchMetadata(ctx context.Context, m module.Version, withRecord bool) error {
	for _, kind := range []target.Kind{target.Mod, target.Info} {
		file, _ := target.ForVersion(m, kind)
		if err := cacheapi.Discard(c.Get(ctx, cacheapi.Request{Target: file})); cacheapi.IsOutage(err) {
			return err
		}
	}
	databases := *c.databases.Load()
	if !withRecord || len(databases) == 0 {
		return nil
	}
	_, err := databases[0].LookupWith(ctx, m, call.Options{})
	return err
}
