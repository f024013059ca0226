package copies

import (
	"errors"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"

	"github.com/ringmod/ringmod/internal/telemetry/promutil"
)

type metrics struct {
	announcements, pulls, secures *prometheus.CounterVec
	bytes                         prometheus.Counter
}

func newMetrics(reg prometheus.Registerer, k *Keeper) *metrics {
	to := promutil.To(reg)
	to.Add(promutil.Live(k.collectHints))
	to.Gauge("ringmod_replication_lag_seconds", "Age of the oldest stored object that a replica has not confirmed.", func() float64 { return k.Lag().Seconds() })
	return &metrics{
		announcements: to.Counters("ringmod_replication_announcements_total",
			"Objects announced to replicas, by outcome (held, wanted, declined, conflict).", "outcome", "held", "wanted", "declined", "conflict"),
		pulls: to.Counters("ringmod_replication_pulls_total", "Pulls of objects from other nodes, by result (ok, held, changed, failed).", "result",
			pulledOK, pulledSkipped, pulledChanged, pulledFailed),
		secures: to.Counters("ringmod_replication_secured_total",
			"Synchronous replications for --durability 2, by result (ok, alone: no other replica was reachable, failed).", "result", "ok", "alone", "failed"),
		bytes: to.Counter("ringmod_replication_pulled_bytes_total", "Bytes pulled from other nodes."),
	}
}

func (m *metrics) announced(o ringmodv1.Outcome) {
	name := ringmodv1.Outcome_OUTCOME_DECLINED.String()
	if _, known := ringmodv1.Outcome_name[int32(o)]; known && o != ringmodv1.Outcome_OUTCOME_UNSPECIFIED {
		name = o.String()
	}
	m.announcements.WithLabelValues(strings.ToLower(strings.TrimPrefix(name, "OUTCOME_"))).Inc()
}

func (m *metrics) secured(err error) {
	result := "ok"
	switch {
	case errors.Is(err, ErrAlone):
		result = "alone"
	case err != nil:
		result = "failed"
	}
	m.secures.WithLabelValues(result).Inc()
}

func (k *Keeper) collectHints(emit promutil.Emit) {
	for _, b := range k.allBacklogs() {
		if n := b.hints(); n > 0 {
			emit("ringmod_replication_hints", "Objects waiting to be replicated to a member that was down.", float64(n), "member", b.id)
		}
	}
}
