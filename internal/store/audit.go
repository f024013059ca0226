package store

import (
	"math"
	"time"
)

// Audited records when objects were compared with upstream. It does nothing on a read-only disk.
func (d *Disk) Audited(at time.Time, names ...string) error {
	return d.saveTimes(bucketAudits, at, names)
}

// Used returns when the object's module version was last read on this node, or the zero time if it
// never was. recent is the number of uses, with the weight of each use halving every day.
func (d *Disk) Used(name string) (last time.Time, recent float64) {
	version := versionOf(name)
	unsaved, _ := d.uses.get(version)
	saved := noUses()
	_ = d.index.view(func(s *snapshot) error { // if the index is unreadable, only the unsaved uses count
		saved = s.savedUses(version)
		return nil
	})
	u := saved.merge(unsaved)
	return u.last, math.Exp2(min(u.score-scoreAt(time.Now()), maxScore))
}
