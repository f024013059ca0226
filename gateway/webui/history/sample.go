package history

import (
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/target"
)

const (
	requestsMetric = "ringmod_http_requests_total"
	durationMetric = "ringmod_http_request_duration_seconds"
)

// sample is the value of the counters at one time, summed over the kinds of module request.
type sample struct {
	time                           time.Time
	requests, errors, hits, misses float64

	timed   uint64    // requests in the latency histogram
	bounds  []float64 // upper bounds of its buckets, in seconds
	buckets []uint64  // cumulative
}

// isModuleKind reports whether a kind label belongs to the GOPROXY or checksum database protocol.
func isModuleKind(kind string) bool {
	for k := target.List; k <= target.SumdbTile; k++ {
		if k.String() == kind {
			return true
		}
	}
	return false
}

// read takes a sample. It reports false if the metrics are missing.
func read(metrics prometheus.Gatherer) (sample, bool) {
	families, _ := metrics.Gather() // if another collector fails, the result still has these metrics
	s := sample{time: time.Now()}
	for _, family := range families {
		if name := family.GetName(); name != requestsMetric && name != durationMetric {
			continue
		}
		for _, m := range family.GetMetric() {
			labels := make(map[string]string)
			for _, l := range m.GetLabel() {
				labels[l.GetName()] = l.GetValue()
			}
			if !isModuleKind(labels["kind"]) {
				continue
			}
			if family.GetName() == requestsMetric {
				s.count(m.GetCounter().GetValue(), labels["status"], labels["cache"])
				continue
			}
			buckets := m.GetHistogram().GetBucket()
			if s.bounds == nil {
				s.bounds, s.buckets = make([]float64, len(buckets)), make([]uint64, len(buckets))
			}
			s.timed += m.GetHistogram().GetSampleCount()
			for i, b := range buckets {
				s.bounds[i] = b.GetUpperBound()
				s.buckets[i] += b.GetCumulativeCount()
			}
		}
	}
	return s, s.bounds != nil
}

func (s *sample) count(n float64, status, cache string) {
	s.requests += n
	if status >= "500" {
		s.errors += n
	}
	switch cache {
	case "hit", "stale":
		s.hits += n
	case "miss", "coalesced":
		s.misses += n
	}
}

// Point is the traffic in an interval. Values that are undefined without requests are NaN.
type Point struct {
	Start, End time.Time
	// Requests and Errors are rates per second. An error is a response with a 5xx status.
	Requests, Errors float64
	// HitRatio is the fraction of cache lookups that were served from the cache.
	HitRatio float64
	// P50 and P99 are latencies in seconds, estimated from histogram buckets.
	P50, P99 float64
}

func between(a, b sample) Point {
	seconds, hits := b.time.Sub(a.time).Seconds(), b.hits-a.hits
	return Point{
		Start: a.time, End: b.time,
		Requests: (b.requests - a.requests) / seconds, Errors: (b.errors - a.errors) / seconds,
		HitRatio: hits / (hits + b.misses - a.misses),
		P50:      quantile(0.5, a, b), P99: quantile(0.99, a, b),
	}
}

// quantile interpolates within a bucket, like histogram_quantile in Prometheus.
func quantile(q float64, a, b sample) float64 {
	if b.timed == a.timed {
		return math.NaN()
	}
	rank := q * float64(b.timed-a.timed)
	var lower, below float64
	for i, upper := range b.bounds {
		n := float64(b.buckets[i] - a.buckets[i])
		if n >= rank {
			return lower + (upper-lower)*(rank-below)/(n-below)
		}
		lower, below = upper, n
	}
	return lower
}
