package sim

import (
	"strings"
	"testing"
	"testing/synctest"
)

func TestSeedsWithArchive(t *testing.T) {
	t.Parallel()
	eachSeed(t, 12, runArchiveSeed)
}

// playArchiveSeed runs the plan of a seed, and prints it with its timeline if it fails.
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

// In this seed, the gateway remembers a list whose node then loses its disk.
func TestGatewayListsVersionPublishedAfterItCachedTheList(t *testing.T) {
	t.Parallel()
	if testing.Short() && raced {
		t.Skip("seeds run without the race detector in make test")
	}
	runArchiveSeed(t, 7142)
}
