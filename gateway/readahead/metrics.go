package readahead

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
)

type metrics struct{ objects, bytes *prometheus.CounterVec }

func newMetrics(reg prometheus.Registerer, r *Reader) *metrics {
	factory := promutil.To(reg)
	factory.Gauge("ringmod_readahead_paused", "Whether readahead is paused (1) because too much data prefetched in the last hour went unused.", func() float64 {
		r.mu.Lock()
		defer r.mu.Unlock()
		return promutil.Bool(r.ledger.overBudget(time.Now()))
	})
	m := &metrics{
		objects: factory.CountersBy("ringmod_readahead_objects_total",
			"Predicted objects by kind and result: held (already cached), fetched, missing or refused; fetched objects later count as used, or as unused after 10 minutes (lists: 5 seconds).",
			"kind", "result"),
		bytes: factory.Counters("ringmod_readahead_bytes_total",
			"Prefetched bytes by result: fetched, used by a client, or unused after 10 minutes.", "result"),
	}
	for _, result := range []string{"fetched", "used", "unused"} {
		m.bytes.WithLabelValues(result)
		for _, kind := range []target.Kind{target.Info, target.Mod, target.Zip, target.List} {
			m.objects.WithLabelValues(kind.String(), result)
		}
	}
	return m
}

func (m *metrics) count(kind target.Kind, result string, size int64) {
	m.objects.WithLabelValues(kind.String(), result).Inc()
	if size > 0 {
		m.bytes.WithLabelValues(result).Add(float64(size))
	}
}

func (m *metrics) countError(kind target.Kind, err error) {
	result := "refused"
	if cacheapi.ReasonOf(err).Missing() {
		result = "missing"
	}
	m.count(kind, result, 0)
}
