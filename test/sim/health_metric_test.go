package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/ring"
)

// exportedCodes returns the health codes that any running member exports, which is what alerts see.
func exportedCodes(members []*machine) (codes []string) {
	for _, m := range members {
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
				if got := exportedCodes(w.everyone()); !slices.Equal(got, want) {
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

func TestRestartOfANodeHidesNoGatewayFromTheOthers(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.startCluster(4)
		for _, m := range w.members(ring.Node) {
			w.stopAndWait(m)
			w.restart(m)
			others := sliceutil.Filter(w.everyone(), func(other *machine) bool { return other != m })
			for range 12 {
				time.Sleep(250 * time.Millisecond)
				if slices.Contains(exportedCodes(others), "gateway-down") {
					w.t.Fatalf("gateway-down is exported after the restart of %s", m.id)
				}
			}
			if r, err := w.checkedStatus(m); !listsGateway(r, "g1", time.Minute) {
				w.t.Fatalf("the status lacks the gateway after the restart of %s (%v)", m.id, err)
			}
		}
	})
}
