package sumdb

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/work/task"
)

// probeInterval is how often Run requests the head while the database is unreachable.
const probeInterval = 15 * time.Second

type reachability struct {
	lastSuccess  time.Time
	firstFailure time.Time // zero if the database is reachable or has not been tried
	lastError    string
}

// Unreachable returns the start of the database's current outage and the last error. since is the
// time of the last successful request for the head or, if there was none, of the first failure. It
// is zero if the database is reachable or has not been tried.
func (d *DB) Unreachable() (since time.Time, why string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.reach.firstFailure.IsZero() || d.reach.lastSuccess.IsZero() {
		return d.reach.firstFailure, d.reach.lastError
	}
	return d.reach.lastSuccess, d.reach.lastError
}

// Run probes the database until ctx is done, to keep the result of Unreachable current. It requests
// the head after a lookup fails with cacheapi.Broken or cacheapi.Slow, and periodically during an outage.
func (d *DB) Run(ctx context.Context) error {
	tick := time.Tick(probeInterval)
	passes := task.Periodic(ctx, "sumdb-probe/"+d.name)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-d.probe:
		case <-tick:
			if since, _ := d.Unreachable(); since.IsZero() {
				passes.Succeeded()
				continue
			}
		}
		_ = passes.Record(d.refresh(ctx, 0, cacheapi.Options{})) // refresh records the result
	}
}

func (d *DB) triggerProbe(err error) {
	if reason := cacheapi.ReasonOf(err); reason == cacheapi.Broken || reason == cacheapi.Slow {
		d.probe.Notify()
	}
}

// record updates r with the result of a request for the head. cacheapi.Mismatch counts as a success.
// Rate limiting, offline mode and local errors leave r unchanged. DB.mu must be held.
func (r *reachability) record(err error) {
	switch reason := cacheapi.ReasonOf(err); {
	case err == nil || reason == cacheapi.Mismatch:
		*r = reachability{lastSuccess: time.Now()}
	case reason == cacheapi.Busy || reason == cacheapi.NotCached || reason == cacheapi.Internal:
	default:
		if r.firstFailure.IsZero() {
			r.firstFailure = time.Now()
		}
		r.lastError = err.Error()
	}
}
