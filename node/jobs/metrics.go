package jobs

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
)

// Metrics holds a node's Prometheus metrics. Only UpstreamRequest and SumdbRefused may be called on
// a nil *Metrics.
type Metrics struct {
	Sent       prometheus.Counter // object bytes sent to other members
	Takeovers  prometheus.Counter
	Duplicates prometheus.Counter
	Queued     prometheus.Gauge // prefetches that have not started

	served   *prometheus.CounterVec
	fills    *prometheus.CounterVec
	duration *prometheus.HistogramVec
	upstream *prometheus.CounterVec
	refused  *prometheus.CounterVec
	supplies *prometheus.CounterVec
	ahead    *prometheus.CounterVec
	forwards *prometheus.CounterVec
}

// NewMetrics returns the node's metrics, registered with reg unless reg is nil.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	to := promutil.To(reg)
	count := to.CountersBy
	m := &Metrics{
		served: count("ringmod_node_answers_total", "Objects served by this node, by kind and source (disk, inflight, peer, region, upstream, archive).", "kind", "source"),
		fills:  count("ringmod_fills_total", "Completed fills and refreshes, by kind and result (ok or the failure reason).", "kind", "result"),
		duration: to.NewHistogramVec(prometheus.HistogramOpts{
			Name: "ringmod_fill_duration_seconds", Help: "Duration of fills and refreshes in seconds.",
			Buckets: prometheus.ExponentialBuckets(0.01, 2.5, 12),
		}, []string{"kind"}),
		upstream:   count("ringmod_upstream_requests_total", "Requests sent to upstreams, by host and HTTP status code (0 means no response).", "host", "status"),
		refused:    count("ringmod_sumdb_refused_total", "Rejected checksum database responses, by database and reason (forked, altered, older).", "sumdb", "reason"),
		Sent:       count("ringmod_node_sent_bytes_total", "Bytes of objects sent to other members.").WithLabelValues(),
		supplies:   count("ringmod_fill_supplies_total", "Objects filled, by kind and origin: peer (a replica in the region), home (a coordinator), archive or upstream.", "kind", "origin"),
		ahead:      count("ringmod_readahead_fills_total", "Fills started by readahead, by kind and result (ok, refused, failed).", "kind", "result"),
		forwards:   count("ringmod_fill_forwards_total", "Requests forwarded to coordinators, by result: ok, trouble (the coordinator failed) or the error reason it returned.", "result"),
		Takeovers:  count("ringmod_fill_takeovers_total", "Fills and refreshes that failed over from a coordinator, or from a stalled fetch to another region's copy.").WithLabelValues(),
		Duplicates: count("ringmod_fill_duplicates_total", "Fills whose object was already stored when they completed.").WithLabelValues(),
	}
	m.Queued = to.NewGauge(prometheus.GaugeOpts{Name: "ringmod_readahead_fills_waiting", Help: "Number of queued readahead fills."})
	m.initSeries()
	return m
}

// initSeries creates counters at 0; otherwise PromQL's increase() would miss their first event.
func (m *Metrics) initSeries() {
	results := append(cacheapi.Reasons(), "ok")
	for kind := target.List; kind <= target.SumdbTile; kind++ {
		for source := cacheapi.Disk; source <= cacheapi.Archive; source++ {
			m.served.WithLabelValues(kind.String(), source.String())
		}
		for _, result := range results {
			m.fills.WithLabelValues(kind.String(), result)
		}
		for _, result := range []string{"ok", "refused", "failed"} {
			m.ahead.WithLabelValues(kind.String(), result)
		}
		for _, origin := range []string{"peer", "home", "archive", "upstream"} {
			m.supplies.WithLabelValues(kind.String(), origin)
		}
	}
	promutil.Init(m.forwards, append(results, "trouble")...)
}

// UpstreamRequest counts one request to an upstream. Status 0 means that there was no response.
func (m *Metrics) UpstreamRequest(host string, status int, _ time.Duration) {
	if m != nil {
		m.upstream.WithLabelValues(host, strconv.Itoa(status)).Inc()
	}
}

// SumdbServed initializes the rejection counters of the checksum database db to 0, one per reason.
func (m *Metrics) SumdbServed(db string, reasons ...string) {
	for _, reason := range reasons {
		m.refused.WithLabelValues(db, reason)
	}
}

// SumdbRefused counts one rejected response from a checksum database.
func (m *Metrics) SumdbRefused(db, reason string) {
	if m != nil {
		m.refused.WithLabelValues(db, reason).Inc()
	}
}

// Answered counts a served object.
func (m *Metrics) Answered(kind target.Kind, source cacheapi.Source) {
	m.served.WithLabelValues(kind.String(), source.String()).Inc()
}

func (m *Metrics) observeFill(kind target.Kind, err error, took time.Duration) {
	result := "ok"
	if err != nil {
		result = cacheapi.ReasonOf(err).String()
	}
	m.fills.WithLabelValues(kind.String(), result).Inc()
	m.duration.WithLabelValues(kind.String()).Observe(took.Seconds())
}

// Ahead counts a completed prefetch. It does not count one that failed after ctx was canceled.
func (m *Metrics) Ahead(ctx context.Context, kind target.Kind, err error) {
	result := "failed"
	switch reason := cacheapi.ReasonOf(err); {
	case err == nil:
		result = "ok"
	case ctx.Err() != nil:
		return
	case reason == cacheapi.Busy || reason == cacheapi.NotCached:
		result = "refused"
	}
	m.ahead.WithLabelValues(kind.String(), result).Inc()
}

// Supplied counts a filled object by its origin.
func (m *Metrics) Supplied(kind target.Kind, origin string) {
	m.supplies.WithLabelValues(kind.String(), origin).Inc()
}

// Forwarded counts the result of a request that was forwarded to a coordinator.
func (m *Metrics) Forwarded(err error) {
	result := "ok"
	if e, responded := errors.AsType[*cacheapi.Error](err); responded {
		result = e.Reason.String()
	} else if err != nil {
		result = "trouble"
	}
	m.forwards.WithLabelValues(result).Inc()
}
