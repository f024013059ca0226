package sim

import (
	"strings"
	"testing"
	"testing/synctest"
)

// The test checks the invariants C1 to C5 of the package documentation.
func TestSeedsSatisfyTheCoverageInvariants(t *testing.T) {
	t.Parallel()
	eachSeed(t, 4, runCoverageSeed)
}

func runCoverageSeed(t *testing.T, seed uint64) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p := generateCoveragePlan(seed)
		w, found := runCoveragePlan(t, p)
		complete := 0
		for _, a := range w.answers {
			if a.complete() {
				complete++
			}
		}
		t.Logf("%d of %d answers were complete", complete, len(w.answers))
		if len(found) > 0 {
			t.Errorf("%s\n%s\n%s", p, strings.Join(w.timeline, "\n"), strings.Join(w.events, "\n"))
			printViolations(t, seed, found)
			printLogs(t, w.World)
		}
	})
}
