package history

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// start runs a History, and returns a function that counts requests as a gateway does.
func start(t *testing.T) (h *History, serve func(n int, kind, status, cache string, seconds float64)) {
	t.Helper()
	requests := prometheus.NewCounterVec(prometheus.CounterOpts{Name: requestsMetric}, []string{"kind", "status", "cache"})
	duration := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: durationMetric, Buckets: []float64{.01, .1, 1}}, []string{"kind"})
	duration.WithLabelValues("zip")
	registry := prometheus.NewRegistry()
	registry.MustRegister(requests, duration)
	h = New(registry)
	go func() { _ = h.Run(t.Context()) }()
	synctest.Wait()
	return h, func(n int, kind, status, cache string, seconds float64) {
		for range n {
			requests.WithLabelValues(kind, status, cache).Inc()
			duration.WithLabelValues(kind).Observe(seconds)
		}
	}
}

func advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func TestPointsCountOnlyModuleRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, serve := start(t)
		serve(80, "mod", "200", "hit", .005)
		serve(10, "sumdb_lookup", "404", "miss", .05)
		serve(10, "zip", "502", "miss", .5)
		for _, kind := range []string{"ui", "page", "api", "health", "none"} {
			serve(100, kind, "500", "hit", 5)
		}
		advance(Interval)
		p, _ := h.Total(time.Minute)
		for name, v := range map[string][2]float64{
			"Requests": {p.Requests, 20}, "Errors": {p.Errors, 2}, "HitRatio": {p.HitRatio, .8}, "P50": {p.P50, .00625}, "P99": {p.P99, .91},
		} {
			if !(math.Abs(v[0]-v[1]) < 1e-9) {
				t.Errorf("%s = %v, want %v", name, v[0], v[1])
			}
		}
	})
}

func TestIdleIntervalsHaveNoRatioOrLatency(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, serve := start(t)
		if _, ok := h.Total(time.Minute); ok || h.Points(time.Minute, Interval) != nil {
			t.Error("one sample gave a point")
		}
		serve(1, "zip", "200", "hit", 30)
		advance(2 * Interval)
		points := h.Points(time.Minute, Interval)
		if len(points) != 2 {
			t.Fatalf("got %d points, want 2", len(points))
		}
		if got := points[0].P99; got != 1 {
			t.Errorf("latency above all buckets = %v, want the highest bound", got)
		}
		if p := points[1]; p.Requests != 0 || !math.IsNaN(p.HitRatio) || !math.IsNaN(p.P50) {
			t.Errorf("idle point = %+v", p)
		}
	})
}

func TestBufferKeepsOnlyTheRetention(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, serve := start(t)
		serve(1000, "zip", "200", "hit", 0)
		advance(Retention)
		serve(7, "zip", "200", "hit", 0)
		advance(time.Hour + Interval)
		if len(h.samples) != capacity {
			t.Errorf("%d samples, want %d", len(h.samples), capacity)
		}
		end, requests := time.Now().Add(-Retention), 0.0
		for _, p := range h.Points(2*Retention, 4*time.Minute) {
			if !p.Start.Equal(end) {
				t.Fatalf("a point starts at %v, want %v", p.Start, end)
			}
			end, requests = p.End, requests+p.Requests*p.End.Sub(p.Start).Seconds()
		}
		if !end.Equal(time.Now()) || math.Round(requests) != 7 {
			t.Errorf("%v requests until %v, want 7 until now", requests, end)
		}
	})
}

func TestPointsKeepTheirBoundaries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, _ := start(t)
		advance(20 * time.Minute)
		before := h.Points(15*time.Minute, time.Minute)[3].Start
		advance(Interval)
		if after := h.Points(15*time.Minute, time.Minute)[3].Start; !after.Equal(before) {
			t.Errorf("a boundary moved from %v to %v", before, after)
		}
	})
}
