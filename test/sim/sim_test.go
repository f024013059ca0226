package sim

import (
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"testing"
	"testing/synctest"
)

var (
	seeds = flag.Int("seeds", 0, "number of seeds for the TestSeeds tests; 0 means up to 200, a few with -short, or none with -short and the race detector")
	first = flag.Uint64("first", 1, "first seed to run")
	logs  = flag.Bool("logs", false, "print the members' logs if a seed fails")
)

// TestMain makes garbage collection less frequent, which saves about 20% of the run time because
// simulated clusters are short-lived.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	_ = os.Unsetenv("SSL_CERT_FILE") // otherwise every node with an archive would parse the CA bundle named by this variable
	m.Run()
}

// regressions lists seeds that once failed, with the bug that each found. A seed reproduces its
// plan only while generatePlan makes the same sequence of random choices, so new choices must be
// added at the end.
var regressions = []struct {
	seed  uint64
	found string
}{
	{4, "a write to a broken stream failed before the reader saw the error, and grpc-go spun (node/member/membertest)"},
	{44, "NotCached from a cache-only request was returned to the client when all coordinators were down (gateway/cluster)"},
	{135, "upstream disconnected during a fill, and no member looked for copies in other regions (gateway/cluster)"},
	{185, "upstream sent shorter content, and no member looked for copies in other regions (gateway/cluster)"},
	{18, "a returning coordinator fetched a checksum record that a node in its region had (node/peer)"},
	{27, "a returning coordinator fetched a checksum record that a node in its region had (node/peer)"},
	{2077, "a checksum lookup went to another region's coordinator before the local one (node/peer)"},
	{3067, "a gateway without nodes kept corrupt upstream content in memory (gateway)"},
	{1036, "a purge made a gateway drop its responses for other modules and return older ones (gateway)"},
	{1078, "a purge made a gateway drop its responses for other modules and return older ones (gateway)"},
	{1487, "the age of a list was counted from the end of a slow body (node)"},
	{1769, "two nodes that had lost the same copies each fetched them from upstream (node/scrub)"},
	{1936, "a node that was killed and moved in its first minute had saved only its seeds, which were gone (node/member)"},
	{1970, "a node fetched a lost copy from upstream although another region had it (node/scrub)"},
	{2537, "a client that joined a failing fill was not served the copy that had arrived earlier (gateway/cluster)"},
	{2712, "a region lost most of its nodes, and the simulated operator did not forget them (test/sim)"},
	{2327, "a corrupt zip was aborted after too much was sent to resume from a copy (test/sim)"},
	{3396, "a disk failed during a fill of corrupt content, and no member looked for a copy (gateway/cluster)"},
	{850, "a zip was repeatedly evicted before the waiting client could open it (node)"},
	{4599, "the latency check did not allow for a fill stalled by a partition from upstream (test/sim)"},
	{4259, "a node that had moved to an empty machine was given only seeds that were permanently gone (test/sim)"},
	{4319, "a remote coordinator fetched the .info of the version before a purged one, although the requesting region had it (node)"},
	{1448, "a gateway fetched from upstream because gossip reported the only responsive node as dead (gateway/cluster)"},
	{4774, "a coordinator's disk failed in the middle of a fill, and the next one remembered that the new version was absent (gateway/cluster)"},
	{431, "a thawed node gossiped that a live node was dead (test/sim)"},
	{987, "a new coordinator's fetch was reported as unneeded before all members had seen the change (test/sim)"},
}

func TestPreviouslyFailingSeedsSatisfyInvariants(t *testing.T) {
	t.Parallel()
	if testing.Short() && raced {
		t.Skip("too slow with the race detector")
	}
	for _, r := range regressions {
		t.Run(fmt.Sprint(r.seed), func(t *testing.T) {
			t.Parallel()
			runSeed(t, r.seed)
			if t.Failed() {
				t.Logf("this seed previously failed because %s", r.found)
			}
		})
	}
}

func TestSeedsSatisfyTheCoreInvariants(t *testing.T) {
	t.Parallel()
	eachSeed(t, 8, runSeed) // TestPreviouslyFailingSeedsSatisfyInvariants adds more plans of this kind
}

// eachSeed runs a parallel subtest for each seed that the flags select. The parameter short is the
// default number of seeds in -short mode.
func eachSeed(t *testing.T, short int, run func(*testing.T, uint64)) {
	t.Helper()
	eachSeedOf(t, short, 200, run)
}

// eachSeedOf is like eachSeed, with another default number of seeds outside -short mode.
func eachSeedOf(t *testing.T, short, long int, run func(*testing.T, uint64)) {
	t.Helper()
	n := *seeds
	switch {
	case n != 0:
	case testing.Short() && raced:
		t.Skip("slow with the race detector; run by make test-long")
	case testing.Short():
		n = short
	default:
		n = long
	}
	for i := range n {
		seed := *first + uint64(i)
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			run(t, seed)
		})
	}
}

// runSeed runs the basic plan of a seed. On failure, it prints the plan and the violations.
func runSeed(t *testing.T, seed uint64) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p := generatePlan(seed)
		w, violations := runPlan(t, p)
		if len(violations) == 0 {
			return
		}
		t.Errorf("%s", p)
		for _, text := range violations[:min(len(violations), 20)] {
			t.Errorf("  %s", text)
		}
		if more := len(violations) - 20; more > 0 {
			t.Errorf("  and %d more", more)
		}
		printLogs(t, w)
	})
}

func printViolations(t *testing.T, seed uint64, found []violation) {
	t.Helper()
	const shown = 4 // maximum per invariant
	count := map[string]int{}
	for _, v := range found {
		if count[v.invariant]++; count[v.invariant] <= shown {
			t.Errorf("seed %d: %s: %s", seed, v.invariant, v.text)
		}
	}
	t.Errorf("violations: %v", count)
}

func printLogs(t *testing.T, w *World) {
	t.Helper()
	for _, id := range w.order {
		if *logs {
			t.Logf("log of %s:\n%s", id, w.machines[id].logs)
		}
	}
}
