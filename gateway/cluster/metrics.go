package cluster

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/gateway/spool"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
)

type metrics struct {
	requests  *prometheus.CounterVec
	hedges    *prometheus.CounterVec
	resumes   *prometheus.CounterVec
	failovers *prometheus.CounterVec
	repairs   *prometheus.CounterVec
	spreads   *prometheus.CounterVec
	denied    prometheus.Counter
}

func newMetrics(reg prometheus.Registerer, ss *spool.Spools) *metrics {
	to := promutil.To(reg)
	to.Gauge("ringmod_cluster_spool_bytes", "Bytes of temporary disk space reserved for spooling zips to clients.", func() float64 { size, _ := ss.Used(); return float64(size) })
	to.Gauge("ringmod_cluster_spools", "Temporary files in use for spooling zips to clients.", func() float64 { _, files := ss.Used(); return float64(files) })
	m := &metrics{
		requests: to.CountersBy("ringmod_cluster_requests_total", "Gateway requests to the cluster by result (ok or the failure reason) and source.", "result", "source"),
		hedges: to.Counters("ringmod_cluster_hedges_total",
			"Hedged requests to another replica by result: won, lost, or denied by the hedging budget.", "result", "won", "lost", "denied"),
		resumes: to.Counters("ringmod_cluster_resumes_total",
			"Interrupted downloads by result: ok if resumed from another node, otherwise failed.", "result", "ok", "failed"),
		failovers: to.Counters("ringmod_cluster_failovers_total",
			"Requests that failed over to another node, by reason.", "reason", append(cacheapi.Reasons(), "corrupt", "silent", "unreachable")...),
		repairs: to.Counters("ringmod_cluster_repairs_total",
			"Read repairs by result: the replica's response (wanted, held, declined, conflict), failed, or dropped.",
			"result", "wanted", "held", "declined", "conflict", "failed", "dropped"),
		spreads: to.Counters("ringmod_cluster_spread_total",
			"Requests for hot objects sent to non-replica nodes by result: ok, missing (retried on a replica), or failed.", "result", "ok", "missing", "failed"),
		denied: to.Counter("ringmod_cluster_retries_denied_total", "Requests to a busy node that were not retried because the retry budget was exhausted."),
	}
	for _, reason := range cacheapi.Reasons() {
		m.requests.WithLabelValues(reason, "")
	}
	for source := cacheapi.Disk; source <= cacheapi.Archive; source++ {
		m.requests.WithLabelValues("ok", source.String())
	}
	return m
}

func (m *metrics) request(obj *cacheapi.Object, err error) {
	if err != nil {
		m.requests.WithLabelValues(cacheapi.ReasonOf(err).String(), "").Inc()
		return
	}
	m.requests.WithLabelValues("ok", obj.Source.String()).Inc()
}

func (m *metrics) failover(err error) { m.failovers.WithLabelValues(failoverReason(err)).Inc() }

func (m *metrics) repaired(result string) { m.repairs.WithLabelValues(result).Inc() }

// spread counts, by result, the requests for hot objects that are sent to non-replica nodes.
func (m *metrics) spread(err error) {
	result := "ok"
	switch {
	case err != nil && cacheapi.ReasonOf(err) == cacheapi.NotCached:
		result = "missing"
	case err != nil:
		result = "failed"
	}
	m.spreads.WithLabelValues(result).Inc()
}

func (m *metrics) hedge(result string) { m.hedges.WithLabelValues(result).Inc() }

func (m *metrics) resumed(err error) {
	result := "ok"
	if err != nil {
		result = "failed"
	}
	m.resumes.WithLabelValues(result).Inc()
}
