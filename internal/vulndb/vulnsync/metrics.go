package vulnsync

import (
	"time"

	"github.com/ringmod/ringmod/internal/telemetry/promutil"
)

func (u *Updater) registerMetrics() {
	to := promutil.To(u.cfg.Metrics)
	u.failures = to.Counter("ringmod_vulndb_refresh_failures_total", "Failed attempts of this node to refresh the vulnerability database.")
	to.Add(promutil.Live(func(emit promutil.Emit) {
		s := u.Current()
		if s == nil {
			return // an age of 0 would look healthy
		}
		m := s.Meta()
		emit("ringmod_vulndb_age_seconds", "Time since the vulnerability database last changed at its source.", max(0, time.Since(m.Modified).Seconds()))
		emit("ringmod_vulndb_last_check_timestamp_seconds", "Unix time at which a node last read the sources of the vulnerability database.",
			float64(m.Checked.Unix()))
		emit("ringmod_vulndb_skipped_records", "Malformed records that were left out of the vulnerability database.", float64(m.Skipped))
	}))
}
