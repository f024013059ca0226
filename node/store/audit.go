package store

import (
	"context"
	"math"
	"time"
)

// Unaudited returns the objects that are wanted and whose last Audited, or when they were
// stored, lies before a time: at most most of them, the longest ago first. It reads the
// whole index, in pages.
func (d *Disk) Unaudited(ctx context.Context, before time.Time, limit int, match func(name string) bool) (Backlog, error) {
	return d.backlog(ctx, bucketAudits, before, limit, match)
}

// Audited keeps when upstream was asked about these objects. A disk that takes nothing
// forgets it.
func (d *Disk) Audited(at time.Time, names ...string) error {
	return d.saveTimes(bucketAudits, at, names)
}

// Used returns when the version of an object was last asked for here, zero for never, and
// about how often: each use counts half for every day that it lies back.
func (d *Disk) Used(name string) (last time.Time, recent float64) {
	version := versionOf(name)
	unsaved, _ := d.uses.get(version)
	saved := noUses()
	_ = d.index.view(func(s *snapshot) error { // one that cannot be read knows of no use
		saved = s.savedUses(version)
		return nil
	})
	u := saved.merge(unsaved)
	return u.last, math.Exp2(min(u.score-scoreAt(time.Now()), maxScore))
}
