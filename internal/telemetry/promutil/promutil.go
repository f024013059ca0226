// Package promutil registers Prometheus metrics and initializes counters to 0 for known label values.
package promutil

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Metrics creates and registers metrics. Its methods panic if a name is already registered.
type Metrics struct {
	promauto.Factory

	reg prometheus.Registerer
}

// To returns a Metrics that registers with reg. If reg is nil, the metrics work but are not
// exported.
func To(reg prometheus.Registerer) Metrics { return Metrics{promauto.With(reg), reg} }

// Counter creates a counter without labels.
func (m Metrics) Counter(name, help string) prometheus.Counter {
	return m.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
}

// Counters creates a counter vector with one label, and starts a series at 0 for each known value.
func (m Metrics) Counters(name, help, label string, known ...string) *prometheus.CounterVec {
	return Init(m.CountersBy(name, help, label), known...)
}

// CountersBy creates a counter vector with the given labels.
func (m Metrics) CountersBy(name, help string, labels ...string) *prometheus.CounterVec {
	return m.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
}

// Gauge creates a gauge that calls value() on every scrape.
func (m Metrics) Gauge(name, help string, value func() float64) {
	m.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value)
}

// Add registers a collector.
func (m Metrics) Add(c prometheus.Collector) {
	if m.reg != nil {
		m.reg.MustRegister(c)
	}
}

// Init creates a series at 0 for each known value of v's only label, and returns v. Otherwise a
// series would start at 1, and PromQL's increase() would miss the first event.
func Init(v *prometheus.CounterVec, known ...string) *prometheus.CounterVec {
	for _, value := range known {
		v.WithLabelValues(value)
	}
	return v
}

// Live is a collector whose function is called on every scrape to emit the current values.
type Live func(emit Emit)

// Emit reports one sample. labels lists all label names, followed by all label values. A metric
// whose name ends in _total is a counter; any other is a gauge.
type Emit func(name, help string, value float64, labels ...string)

// Describe implements prometheus.Collector. It sends nothing, because the metrics are not known in
// advance.
func (Live) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (l Live) Collect(ch chan<- prometheus.Metric) {
	l(func(name, help string, value float64, labels ...string) {
		kind := prometheus.GaugeValue
		if strings.HasSuffix(name, "_total") {
			kind = prometheus.CounterValue
		}
		names, values := labels[:len(labels)/2], labels[len(labels)/2:]
		ch <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, names, nil), kind, value, values...)
	})
}

// Bool returns the value of a gauge that reports a condition: 1 or 0.
func Bool(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}
