package conns

import (
	"maps"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
)

func newMetrics(reg prometheus.Registerer, s *Set) (requests, probes *prometheus.CounterVec) {
	to := promutil.To(reg)
	to.Add(promutil.Live(s.collectPeers))
	probes = to.Counters("ringmod_peer_probes_total", "Health checks of unresponsive peers, by result: ok, failed.", "result", resultOK, resultFailed)
	requests = to.Counters("ringmod_peer_requests_total", "Object requests to peers, by result: ok, failed, flawed, overloaded, canceled or the peer's error reason.",
		"result", append(cacheapi.Reasons(), resultOK, resultFailed, resultFlaw, resultBusy, resultCanceled)...)
	return requests, probes
}

func (s *Set) collectPeers(emit promutil.Emit) {
	s.mu.RLock()
	peers := slices.Collect(maps.Values(s.peers))
	s.mu.RUnlock()
	for _, p := range peers {
		st := p.stats()
		emit("ringmod_peer_breaker", "State of the peer's circuit breaker: 0 closed, 1 half-open, 2 open.", float64(p.breaker.currentState()), "peer", p.id)
		emit("ringmod_peer_in_flight", "Objects being received from the peer.", float64(st.InFlight), "peer", p.id)
		emit("ringmod_peer_p95_seconds", "95th percentile of the peer's recent time to first message for cached objects; 0 without samples.", st.P95.Seconds(), "peer", p.id)
	}
}
