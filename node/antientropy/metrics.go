package antientropy

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/telemetry/promutil"
)

type metrics struct {
	rounds, compared, differing, pulled, bytes, conflicts prometheus.Counter
}

func newMetrics(reg prometheus.Registerer, c *Comparer) *metrics {
	to := promutil.To(reg)
	to.Gauge("ringmod_antientropy_missing_bytes", "Bytes of recently used objects that are not yet replicated to this node.", func() float64 {
		p, _ := c.Progress()
		return float64(p.Missing)
	})
	return &metrics{
		rounds:    to.Counter("ringmod_antientropy_rounds_total", "Anti-entropy rounds."),
		compared:  to.Counter("ringmod_antientropy_compared_total", "Partitions whose digests were compared with those of another node."),
		differing: to.Counter("ringmod_antientropy_differing_total", "Partitions whose digests differed."),
		pulled:    to.Counter("ringmod_antientropy_pulled_objects_total", "Missing objects pulled by anti-entropy."),
		bytes:     to.Counter("ringmod_antientropy_pulled_bytes_total", "Bytes of missing objects pulled by anti-entropy."),
		conflicts: to.Counter("ringmod_antientropy_conflicts_total", "Objects whose content differed from another node's replica."),
	}
}
