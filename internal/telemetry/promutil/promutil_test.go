package promutil_test

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/telemetry/promutil"
)

func TestInitCreatesAZeroCounterForEachKnownLabelValue(t *testing.T) {
	t.Parallel()
	reg := prometheus.NewRegistry()
	reg.MustRegister(promutil.Init(prometheus.NewCounterVec(prometheus.CounterOpts{Name: "x"}, []string{"result"}), "ok", "failed"))
	all, err := reg.Gather()
	if err != nil || len(all) != 1 || len(all[0].GetMetric()) != 2 {
		t.Fatalf("got %v, %v, want a counter with 2 series", all, err)
	}
	for _, m := range all[0].GetMetric() {
		if got := m.GetCounter().GetValue(); got != 0 {
			t.Errorf("%v begins at %v", m, got)
		}
	}
}
