package clusterpage

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/gateway/webui/history"
)

func TestChartsShowPastTrafficAndCurrentValues(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		requests := prometheus.NewCounter(prometheus.CounterOpts{
			Name: "ringmod_http_requests_total", ConstLabels: prometheus.Labels{"kind": "zip", "status": "200", "cache": "hit"},
		})
		duration := prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "ringmod_http_request_duration_seconds", ConstLabels: prometheus.Labels{"kind": "zip"},
		})
		registry := prometheus.NewRegistry()
		registry.MustRegister(requests, duration)
		h := history.New(registry)
		go func() { _ = h.Run(t.Context()) }()
		synctest.Wait()
		requests.Add(120)
		check := func(after time.Duration, name, current string, drawn, shortened bool) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			selected, _ := findRange(name)
			got := newTraffic(h, selected)
			if f := got.Charts[0]; f.Series[0].Current != current || (f.Empty == "") != drawn || got.Shortened != shortened {
				t.Errorf("range %s: current %q, empty %q, shortened %v", name, f.Series[0].Current, f.Empty, got.Shortened)
			}
		}
		check(0, "15m", "–", false, true)
		check(time.Minute, "15m", "2/s", true, true)
		check(40*time.Minute, "15m", "0/s", false, false)
		check(0, "1h", "0/s", true, false)
		check(0, "6h", "0/s", true, true)
	})
}
