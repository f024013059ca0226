package readahead

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/counts"
)

type metrics struct{ objects, bytes *prometheus.CounterVec }

func newMetrics(reg prometheus.Registerer, r *Reader) *metrics {
	to := counts.To(reg)
	to.Gauge("ringmod_readahead_paused", "1 while nothing is fetched ahead, as too much of what was in the last hour has not been used.", func() float64 {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.ledger.isOver(time.Now()) {
			return 1
		}
		return 0
	})
	m := &metrics{
		objects: to.CountersBy("ringmod_readahead_objects_total",
			"Objects that were predicted by kind and result: held by the cluster, fetched, refused by a node; of those fetched, used by a client, unused for 10 minutes.",
			"kind", "result"),
		bytes: to.Counters("ringmod_readahead_bytes_total",
			"Bytes that were fetched ahead (fetched), and of these what a client has asked for (used) or not within 10 minutes (unused).", "result"),
	}
	for _, result := range []string{"fetched", "used", "unused"} {
		m.bytes.WithLabelValues(result)
		for _, kind := range []target.Kind{target.Info, target.Mod, target.Zip} {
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

func (m *metrics) refused(kind target.Kind, err error) {
	result := "refused"
	if cache.ReasonOf(err).Missing() {
		result = "missing"
	}
	m.count(kind, result, 0)
}
