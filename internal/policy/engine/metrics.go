package engine

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/policy"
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

func (e *Engine) registerMetrics(to prometheus.Registerer) {
	flag := func(name, help string, value func() bool) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
			if value() {
				return 1
			}
			return 0
		})
	}
	to.MustRegister(e.metrics.decisions, e.metrics.loaded,
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "ringmod_rules_loaded", Help: "Number of rules in use."},
			func() float64 { return float64(e.Status().GetCount()) }),
		flag("ringmod_rules_last_reload_successful", "0 if the rules file is unreadable or invalid and the previous rules are in use, else 1.",
			func() bool { return e.Status().GetError() == "" }),
		flag("ringmod_rules_vulndb_missing", "1 if rules need the vulnerability database and the gateway could not load it, else 0.",
			func() bool { return e.Status().GetDatabaseMissing() }),
	)
}
