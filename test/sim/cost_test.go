package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/ring"
)

// costOfNewVersions returns the requests for objects that nodes receive, and the files that they store, for each new public version.
func costOfNewVersions(t *testing.T, nodes int, age time.Duration) (calls, files float64) {
	t.Helper()
	const versions = 60
	runEmpty(t, 2, func(o *config.Options, m *daemon.Machine) { o.Archive, m.Archive = "", nil }, func(w retainedWorld) {
		for n := range nodes {
			w.run(w.add(fmt.Sprint("r1-n", n+1), "r1", "", ring.Node))
		}
		w.run(w.add("r1-g", "r1", "", ring.Gateway))
		w.settle()
		w.sleep(age)
		countCalls := func() int {
			w.journal.mu.Lock()
			defer w.journal.mu.Unlock()
			return len(w.journal.calls)
		}
		before := countCalls()
		for mod := range versions {
			m := upstreamFamily.version(upstreamFamily.modules+mod, 0)
			w.ledger.tag(m, 0)
			w.downloadAll(w.machines["r1-g"], m)
		}
		w.awaitBacklog()
		calls = float64(countCalls()-before) / versions
		for _, m := range w.nodes("") {
			files += float64(len(m.disk.storedBefore(time.Now()))) / versions
		}
	})
	t.Logf("%d nodes: %.1f calls and %.1f files for each version", nodes, calls, files)
	return calls, files
}

func TestNewVersionCostsABoundedNumberOfCallsAndFiles(t *testing.T) {
	t.Parallel()
	weeklyIfRaced(t, time.Thursday)
	const maxCalls, maxFiles = 50, 14
	if calls, files := costOfNewVersions(t, 6, 0); calls > maxCalls || files > maxFiles {
		t.Errorf("want at most %d calls and %d files", maxCalls, maxFiles)
	}
}

func TestCallsForANewVersionDoNotGrowWithAnUnchangedCluster(t *testing.T) {
	t.Parallel()
	if suite.Short() || raced {
		t.Skip("slow; run by make test-long")
	}
	const age = 31 * time.Minute // for which a node searches more of the others
	base, _ := costOfNewVersions(t, 6, age)
	for _, nodes := range []int{12, 30} {
		if calls, _ := costOfNewVersions(t, nodes, age); calls > 1.2*base {
			t.Errorf("%d nodes make over a fifth more calls than 6", nodes)
		}
	}
}
