package sim

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
)

// The test checks the invariants C1 to C5 of the package documentation.
func TestSeedsSatisfyTheCoverageInvariants(t *testing.T) {
	t.Parallel()
	eachSeedOf(t, 2, 15, func(t *testing.T, seed uint64) {
		t.Helper()
		checkCoveragePlan(t, generateCoveragePlan(seed))
	})
}

// Random plans rarely combine the faults of these cases.
func TestAnswersAreRightOrPartialWhenADiskIsLostDuringAnotherFault(t *testing.T) {
	t.Parallel()
	// Here n2 starts a new cluster without the malware record, which only the gateway still has.
	const newCluster = "the other node is down and a directory is missing"
	for name, fault := range map[string]func(w *coverageWorld){
		"the other node is down": func(w *coverageWorld) { w.kill(w.machines["n1"]) },
		"the node is partitioned": func(w *coverageWorld) {
			w.addCut(cut{from: w.machinesByID([]string{"n2"}), to: w.machinesByID([]string{"n1", "g1"}), both: true, kind: membertest.All})
		},
		"a directory is missing": func(w *coverageWorld) { w.setFailing(firstFeed, true) },
		newCluster: func(w *coverageWorld) {
			w.kill(w.machines["n1"])
			w.setFailing(firstFeed, true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := newCoverageGenerator(1)
			g.p.replicas, g.p.advisories = 2, []*advisory{g.advisory(mainFeed, false), g.advisory(firstFeed, true)}
			g.p.cacheDirs = name == newCluster
			for _, gateway := range []bool{false, false, true} {
				g.p.addMember(0, gateway, false)
			}
			g.at(quietStart, name+", and n2 restarts with an empty disk", func(w *coverageWorld) {
				w.destroyDisk(w.machines["n2"])
				fault(w)
				w.restart(w.machines["n2"])
			})
			g.terminate(2*quietStart, "kill", "g1", (*World).kill)
			g.start(2*quietStart, "g1")
			checkCoveragePlan(t, g.finish())
		})
	}
}

func checkCoveragePlan(t *testing.T, p *coveragePlan) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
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
			printViolations(t, p.seed, found)
			printLogs(t, w.World)
		}
	})
}
