package engine

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
)

type metrics struct {
	decisions *prometheus.CounterVec
	loaded    prometheus.Gauge
}

func newMetrics() *metrics {
	m := &metrics{
		decisions: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "ringmod_rules_decisions_total", Help: "Requests for zips that a rule denied, or allowed because of a dry run, exception or grace period.",
		}, []string{"decision", "kind"}),
		loaded: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "ringmod_rules_last_reload_success_timestamp_seconds", Help: "Unix time at which the rules in use were loaded.",
		}),
	}
	// A counter that starts at 1 hides its first event from rate().
	for _, result := range []string{resultDenied, resultDryRun, resultException} {
		for _, kind := range []policy.Kind{policy.Deny, policy.MinAge, policy.Vulnerable, policy.Malware, policy.License} {
			m.decisions.WithLabelValues(result, kind.String())
		}
	}
	m.decisions.WithLabelValues(resultGrace, policy.Vulnerable.String())
	return m
}

func (e *Engine) registerMetrics(to promutil.Metrics) {
	to.Add(e.metrics.decisions)
	to.Add(e.metrics.loaded)
	to.Gauge("ringmod_rules_loaded", "Number of rules in use.",
		func() float64 { return float64(e.Status().GetCount()) })
	to.Gauge("ringmod_rules_last_reload_successful", "0 if the rules file is unreadable or invalid and the previous rules are in use, else 1.",
		func() float64 { return promutil.Bool(e.Status().GetError() == "") })
	to.Gauge("ringmod_rules_vulndb_missing", "1 if rules need the vulnerability database and the gateway could not load it, else 0.",
		func() float64 { return promutil.Bool(e.Status().GetDatabaseMissing()) })
}
