package vulnsync

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

func (k *Updater) registerMetrics() {
	k.failures = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "ringmod_vulndb_refresh_failures_total", Help: "Failed attempts of this node to refresh the vulnerability database.",
	})
	if k.cfg.Metrics == nil {
		return
	}
	k.cfg.Metrics.MustRegister(k.failures, collector{
		replica: &k.replica,
		age:     prometheus.NewDesc("ringmod_vulndb_age_seconds", "Time since the vulnerability database last changed at its source.", nil, nil),
		checked: prometheus.NewDesc("ringmod_vulndb_last_check_timestamp_seconds", "Unix time at which a node last read the sources of the vulnerability database.", nil, nil),
		skipped: prometheus.NewDesc("ringmod_vulndb_skipped_records", "Malformed records that were left out of the vulnerability database.", nil, nil),
	})
}

// collector reports the snapshot. Without one it reports nothing, because an age of 0 would look healthy.
type collector struct {
	replica               *replica
	age, checked, skipped *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (c collector) Describe(ch chan<- *prometheus.Desc) {
	ch <- c.age
	ch <- c.checked
	ch <- c.skipped
}

// Collect implements prometheus.Collector.
func (c collector) Collect(ch chan<- prometheus.Metric) {
	s := c.replica.Current()
	if s == nil {
		return
	}
	m := s.Meta()
	ch <- prometheus.MustNewConstMetric(c.age, prometheus.GaugeValue, max(0, time.Since(m.Modified).Seconds()))
	ch <- prometheus.MustNewConstMetric(c.checked, prometheus.GaugeValue, float64(m.Checked.Unix()))
	ch <- prometheus.MustNewConstMetric(c.skipped, prometheus.GaugeValue, float64(m.Skipped))
}
