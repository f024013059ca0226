// Package purgetest fakes the purges of a cluster.
package purgetest

import (
	"time"

	"golang.org/x/mod/module"
)

// Versions implements purge.Versions. The zero value has no purges.
type Versions struct {
	Purged func(module.Version) error // optional
	Last   time.Time                  // of every version's last purge or lift
}

// CheckVersion returns the result of Purged.
func (v Versions) CheckVersion(m module.Version) error {
	if v.Purged == nil {
		return nil
	}
	return v.Purged(m)
}

// Ordered returns Last.
func (v Versions) Ordered(module.Version) time.Time { return v.Last }
