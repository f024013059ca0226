package sim

import (
	"slices"
	"testing"
	"time"
)

// exportedCodes returns the health codes that any running member exports, which is what alerts see.
func (w *statusWorld) exportedCodes() (codes []string) {
	for _, m := range w.everyone() {
		if m.running == nil || m.frozen {
			continue
		}
		for _, series := range m.running.series("ringmod_health") {
			if series.GetGauge().GetValue() == 1 {
				codes = append(codes, series.GetLabel()[0].GetValue())
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(codes)))
}

// Only three of the six nodes get frequent heartbeats from the gateway.
func TestHealthMetricReportsAGatewayAsDownOnlyWhileItIs(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		wantExported := func(want ...string) {
			w.t.Helper()
			for range 10 {
				time.Sleep(9 * time.Second)
				if got := w.exportedCodes(); !slices.Equal(got, want) {
					w.t.Fatalf("the members export %q, want %q", got, want)
				}
			}
		}
		w.startCluster(6)
		wantExported()

		w.freeze(w.machines["g1"])
		time.Sleep(detectionTime)
		wantExported("gateway-down")

		w.kill(w.machines["g1"])
		w.repair()
		wantExported()
	})
}
