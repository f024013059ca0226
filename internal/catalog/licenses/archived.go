package licenses

import (
	"context"
	"crypto/sha256"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Archive gives access to the zips that no node may have.
type Archive struct {
	// Owns reports whether this node is the one in its region that examines t.
	Owns func(t target.Target) bool
	Open func(ctx context.Context, t target.Target, patient bool) (*cacheapi.Object, error)
}

// archivedKey replaces the hash of an archived zip, which a node does not know.
func archivedKey(name string) [32]byte { return sha256.Sum256([]byte("archived " + name)) }

// ArchivedSummary is like Summary for a version that this node knows only from the archive. It
// returns nil if another node is responsible. Rules never use these results.
func (d *Detector) ArchivedSummary(m module.Version) *ringmodv1.Licenses {
	t, err := target.ForVersion(m, target.Zip)
	if err != nil || d.cfg.Archive == nil || !d.cfg.Archive.Owns(t) {
		return nil
	}
	return d.summary(d.archived, t, archivedKey(t.String()))
}

// detectArchived reads the queued zips from the archive, without caching them, until ctx ends.
func (d *Detector) detectArchived(ctx context.Context) {
	for work.Await(ctx, d.archived.urgent) {
		for _, name := range d.archived.take() {
			t, key := target.MustParse(name), archivedKey(name)
			if ctx.Err() != nil || licensescan.IsFinal(d.results.get(key).GetStatus()) {
				continue
			}
			obj, err := d.cfg.Archive.Open(ctx, t, false)
			if err != nil {
				d.results.put(key, name, d.failure(ctx, t, err))
				continue
			}
			d.detect(ctx, t, key, obj.Body, obj.Size)
			_ = obj.Body.Close()
		}
	}
}
