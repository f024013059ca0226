// Package counts registers Prometheus metrics and initializes counters to 0 for known label values.
package counts

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Metrics makes metrics and registers them. It panics where one of that name is there already.
type Metrics struct {
	promauto.Factory

	reg prometheus.Registerer
}

// To returns what registers metrics with to; nil: they count all the same.
func To(reg prometheus.Registerer) Metrics { return Metrics{promauto.With(reg), reg} }

// Counter makes a counter.
func (m Metrics) Counter(name, help string) prometheus.Counter {
	return m.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
}

// Counters makes a counter for each value of a label, known ones from 0 on.
func (m Metrics) Counters(name, help, label string, known ...string) *prometheus.CounterVec {
	return Init(m.CountersBy(name, help, label), known...)
}

// CountersBy makes a counter for each combination of the values of labels.
func (m Metrics) CountersBy(name, help string, labels ...string) *prometheus.CounterVec {
	return m.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
}

// Gauge makes a gauge whose value is looked up when it is asked for.
func (m Metrics) Gauge(name, help string, value func() float64) {
	m.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value)
}

// Add registers a collector.
func (m Metrics) Add(c prometheus.Collector) {
	if m.reg != nil {
		m.reg.MustRegister(c)
	}
}

// Begin has v, which has one label, count each of these values from 0 on, and returns it.
// increase() misses the first event of what begins at 1.
func Init(v *prometheus.CounterVec, known ...string) *prometheus.CounterVec {
	for _, value := range known {
		v.WithLabelValues(value)
	}
	return v
}

// Live is metrics that are looked up whenever they are asked for: it tells what each is now.
type Live func(emit Emit)

// Tell takes the value of a metric. labels are the names of its labels and, behind them, their values. The
// names of counters end in _total; all others are gauges.
type Emit func(name, help string, value float64, labels ...string)

// Describe implements prometheus.Collector. What there will be is not known before.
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
