package cluster

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// A node restarts with an empty data directory. Anti-entropy must restore its copies without
// upstream requests.
func TestCopiesAreRestoredFromPeersAfterDiskLoss(t *testing.T) { //nolint:paralleltest // in the long suite, it measures the recovery time
	mods := 200
	if suite.Short() {
		t.Parallel()
		mods = 30
	}
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, 3, 1, systest.FastCompletion...)
	objects := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", mods, 200<<10))
	systest.ReadConcurrently(t, gateways[0], objects)
	systest.WaitForCompletion(t, c, objects)
	fetched := len(systest.WithoutLists(fake.Requests()))
	c.Member("n2").Kill()
	if err := os.RemoveAll(c.DataDir("n2")); err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	c.Restart("n2")
	systest.WaitForCopies(t, c, objects)
	t.Logf("%d objects: all copies were restored %v after the restart with an empty disk", len(objects), time.Since(start).Round(100*time.Millisecond))
	if more := len(systest.WithoutLists(fake.Requests())) - fetched; more > 0 {
		t.Errorf("%d upstream requests meanwhile, want none", more)
	}
	systest.Eventually(t, "n2 to have no missing objects", func() bool { return c.Member("n2").Metric("ringmod_antientropy_missing_bytes") == 0 })
	systest.Eventually(t, "n2 to count an anti-entropy pull", func() bool { return c.Member("n2").Metric("ringmod_antientropy_pulled_objects_total") > 0 })
}

// A node is killed and then removed with "ringmod forget". Every object must get a second copy
// again, without upstream requests or failed reads.
func TestCopiesAreRestoredAfterANodeIsForgotten(t *testing.T) { //nolint:paralleltest // in the long suite, it measures the recovery time
	mods := 200
	if suite.Short() {
		t.Parallel()
		mods = 30
	}
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, 4, 1, systest.FastCompletion...)
	objects := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", mods, 200<<10))
	systest.ReadConcurrently(t, gateways[0], objects)
	systest.WaitForCompletion(t, c, objects)
	fetched := len(systest.WithoutLists(fake.Requests()))
	underReplicated := func() (n int) {
		for name := range objects {
			if len(slices.DeleteFunc(c.Holders(name), func(node string) bool { return node == "n4" })) < 2 {
				n++
			}
		}
		return n
	}
	c.Member("n4").Kill()
	lost := underReplicated()
	if lost == 0 {
		t.Fatal("n4 stored no objects")
	}
	l := systest.StartLoad(t, 5, objects.Any(), gateways...)
	systest.Eventually(t, "n4 to be forgotten", func() bool {
		status, _, _ := harness.Run(t, nil, "forget", "n4", "--addr", c.Member("n1").GRPC)
		return status == 0
	})
	took := systest.Within(t, 2*time.Minute, "re-replication after the node was forgotten", func() error {
		if n := underReplicated(); n > 0 {
			return fmt.Errorf("%d of %d objects have one copy", n, lost)
		}
		return nil
	})
	t.Logf("%d of %d objects had lost a copy: all have two again %v after the node was forgotten", lost, len(objects), took.Round(100*time.Millisecond))
	l.Finish(t)
	systest.WantNoRefetch(t, systest.WithoutLists(fake.Requests())[fetched:])
	for i := range 3 {
		n := c.Member(fmt.Sprintf("n%d", i+1))
		systest.Eventually(t, n.Name+" to have no missing objects", func() bool { return n.Metric("ringmod_antientropy_missing_bytes") == 0 })
	}
	systest.Within(t, systest.Timeout, "a healthy status", func() error {
		if _, out, _ := harness.Run(t, nil, "status", "--addr", c.Member("n1").GRPC); !strings.Contains(out, "\nok ") {
			return fmt.Errorf("status printed\n%s", out)
		}
		return nil
	})
}
