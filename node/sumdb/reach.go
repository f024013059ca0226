package sumdb

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
)

// recheck is how often the head of a database is asked for that cannot be reached.
const probeInterval = 15 * time.Second

// reach is whether the database can be reached, by the requests for its head.
type reachability struct {
	lastSuccess  time.Time // when it could
	firstFailure time.Time // when it could first not; zero: it can, or nothing is known
	lastError    string
}

// Unreachable returns since when the database cannot be reached, and why; zero: it can, or was
// not asked.
func (d *DB) Unreachable() (since time.Time, why string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.reach.firstFailure.IsZero() || d.reach.lastSuccess.IsZero() {
		return d.reach.firstFailure, d.reach.lastError
	}
	return d.reach.lastSuccess, d.reach.lastError
}

// Run asks for the head when a lookup has failed, and while the database cannot be reached, so
// that Unreachable tells of neither too late. It ends with ctx.
func (d *DB) Run(ctx context.Context) error {
	tick := time.NewTicker(probeInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-d.probe:
		case <-tick.C:
			if since, _ := d.Unreachable(); since.IsZero() {
				continue
			}
		}
		_ = d.refresh(ctx, 0) // which notes what comes of it
	}
}

// doubts has Run look whether the database can be reached, after a request that failed.
func (d *DB) triggerProbe(err error) {
	if reason := cache.ReasonOf(err); reason == cache.Broken || reason == cache.Slow {
		d.probe.Notify()
	}
}

// note keeps what came of a request for the head. A pause that a host has asked for, and
// an answer that is refused, are other kinds of trouble. The caller holds mu.
func (r *reachability) record(err error) {
	switch reason := cache.ReasonOf(err); {
	case err == nil || reason == cache.Mismatch:
		*r = reachability{lastSuccess: time.Now()}
	case reason == cache.Busy || reason == cache.NotCached || reason == cache.Internal:
	default:
		if r.firstFailure.IsZero() {
			r.firstFailure = time.Now()
		}
		r.lastError = err.Error()
	}
}
