package sim

import (
	"strings"
	"testing"
	"testing/synctest"
)

func TestSeedsSatisfyTheArchiveInvariants(t *testing.T) {
	t.Parallel()
	eachSeed(t, 4, runArchiveSeed)
}

// runArchiveSeed runs the archive plan of a seed. On failure, it prints the plan and its timeline.
func runArchiveSeed(t *testing.T, seed uint64) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p := generateArchivePlan(seed)
		w, found := runArchivePlan(t, p)
		if len(found) == 0 {
			return
		}
		t.Errorf("%s\ntimeline:\n%s", p, strings.Join(w.events, "\n"))
		printViolations(t, seed, found)
		printLogs(t, w.World)
	})
}
