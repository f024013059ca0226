package purge

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/telemetry/promutil"
)

type metrics struct{ objects, bytes prometheus.Counter }

func newMetrics(reg prometheus.Registerer, set *Set) *metrics {
	to := promutil.To(reg)
	to.Gauge("ringmod_tombstones", "Number of purge records, including lifted ones.", func() float64 { return float64(set.Len()) })
	return &metrics{
		objects: to.Counter("ringmod_purged_objects_total", "Objects removed by purges."),
		bytes:   to.Counter("ringmod_purged_bytes_total", "Bytes removed by purges."),
	}
}
