package sim

import (
	"strings"
	"testing"
	"testing/synctest"
)

func TestSeedsSatisfyTheRegionInvariants(t *testing.T) {
	t.Parallel()
	eachSeed(t, 3, runRegionSeed)
}

// runRegionSeed runs the region plan of a seed. On failure, it prints the plan and its timeline.
func runRegionSeed(t *testing.T, seed uint64) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p := generateRegionPlan(seed)
		w, found := runRegionPlan(t, p)
		if len(found) == 0 {
			return
		}
		t.Errorf("%s\ntimeline:\n%s", p, strings.Join(w.timeline, "\n"))
		printViolations(t, seed, found)
		printLogs(t, w.World)
	})
}
