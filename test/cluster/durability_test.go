package cluster

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// The node that fetched the modules is killed as soon as the client has them. With --durability 2,
// another node must already have a copy, so that no module is fetched again.
func TestDurabilityTwoStoresTwoCopiesBeforeTheResponseEnds(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	c := harness.NewCluster(t, "--upstream", fake.URL)
	for _, name := range []string{"n1", "n2", "n3"} {
		c.StartNode(harness.Spec{Name: name, Flags: []string{"--durability", "2"}})
	}
	front := c.StartGateway(harness.Spec{Name: "g1", Env: systest.NoSpool})
	other := c.StartGateway(harness.Spec{Name: "g2", Env: systest.NoSpool})
	c.WaitConverged()
	objects := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", 8, 1<<20))
	maps.DeleteFunc(objects, func(name string, _ [32]byte) bool { return c.Replicas("default", name)[0] != "n1" })
	if len(objects) == 0 {
		t.Fatal("n1 owns none of the modules")
	}
	systest.ReadAll(t, front, objects)
	systest.WantFetchedOnce(t, c, fake, objects)
	before := len(fake.Requests())
	c.Member("n1").Kill()
	var lost []string
	for name := range objects {
		if !slices.ContainsFunc(c.Holders(name), func(node string) bool { return node != "n1" }) {
			lost = append(lost, "GET /"+name)
		}
	}
	if len(lost) > 0 {
		t.Errorf("no surviving copy for %q", lost)
	}
	systest.ReadAll(t, other, objects)
	systest.WantNoRefetch(t, systest.WithoutLists(fake.Requests()[before:]))
}

// Without a second node, the client still gets the object, and Cache-Status reports the single
// copy. The object is replicated when the other node returns.
func TestDurabilityTwoStillServesRequestsWhenOnlyOneNodeIsUp(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	c := harness.NewCluster(t, "--upstream", fake.URL)
	for _, name := range []string{"n1", "n2"} {
		c.StartNode(harness.Spec{Name: name, Flags: []string{"--durability", "2"}})
	}
	front := c.StartGateway(harness.Spec{Name: "g1", Env: systest.NoSpool})
	c.WaitConverged()
	c.Member("n2").Kill()
	objects := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", 1, 300<<10))
	for name, sum := range objects {
		start := time.Now()
		if err := systest.FetchAndVerify(front, name, sum); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		t.Logf("%s took %v", name, time.Since(start))
	}
	m := systest.AddModules(t, fake, "small", 1, 0)[0]
	resp, err := front.Client().Get(front.URL() + "/" + m.Path + "/@v/" + m.Version + ".mod")
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if got, want := resp.Header.Get("Cache-Status"), `ringmod; fwd=miss; detail="upstream, one copy"`; resp.StatusCode != http.StatusOK || got != want {
		t.Errorf("%s, Cache-Status %s, want %s", resp.Status, got, want)
	}
	n1 := c.Member("n1")
	if got := n1.Metric(`ringmod_replication_secured_total{result="alone"}`) + n1.Metric(`ringmod_replication_secured_total{result="failed"}`); got != float64(len(objects)+1) {
		t.Errorf("%v objects are counted as having only one copy, want %d", got, len(objects)+1)
	}
	systest.Eventually(t, "a log entry about the single copy", func() bool { return strings.Contains(n1.Log(), "object has only one copy") })
	c.Restart("n2")
	for name := range objects {
		systest.Eventually(t, name+" at both nodes", func() bool {
			return slices.Equal(slices.Sorted(slices.Values(c.Holders(name))), []string{"n1", "n2"})
		})
	}
}

func TestReplicationLagReturnsToZeroAfterABurstOfFetches(t *testing.T) {
	t.Parallel()
	replicateBurst(t)
}

func TestReplicationLagStaysBelowFiveSeconds(t *testing.T) { //nolint:paralleltest // measures latency
	if suite.Short() {
		t.Skip("needs an idle machine; run by make test-long")
	}
	if lag := replicateBurst(t); lag > 5 {
		t.Errorf("a lag of %.1f s, want 5 s at most", lag)
	}
}

// replicateBurst fetches many modules concurrently and returns the longest replication lag in
// seconds. It checks that "ringmod status" reports the lag if a copy stays pending while that
// command runs, and that ringmod_replication_lag_seconds returns to 0 once all copies exist.
func replicateBurst(t *testing.T) float64 {
	t.Helper()
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, 3, 1)
	lag := func() (longest float64) {
		for _, p := range c.Running() {
			if p.GRPC != "" {
				longest = max(longest, p.Metric("ringmod_replication_lag_seconds"))
			}
		}
		return longest
	}
	objects := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", 40, 1<<20))
	systest.ReadConcurrently(t, gateways[0], objects)
	const reportTimeout = 2 * time.Second // "ringmod status" omits the report of a node that takes longer than this
	start, maxLag, shown, mustShow := time.Now(), 0., false, false
	systest.Eventually(t, "all copies", func() bool {
		now := lag()
		maxLag = max(maxLag, now)
		if now > 0 && !shown {
			began := time.Now()
			_, text, _ := harness.Run(t, nil, "status", "--addr", c.Member("n1").GRPC)
			shown = strings.Contains(text, "REPLICATION LAG")
			// The test requires a lag in the output only if a copy was pending for the whole run of
			// "ringmod status", and that run took less than reportTimeout, so no report was
			// omitted.
			after := lag()
			took := time.Since(began)
			mustShow = mustShow || after >= took.Seconds() && took < reportTimeout
		}
		for name := range objects {
			if len(c.Holders(name)) < 2 {
				return false
			}
		}
		return now == 0
	})
	t.Logf("fully replicated %v after the last response, longest lag %.1f s, shown by status: %t", time.Since(start), maxLag, shown)
	if mustShow && !shown {
		t.Error("status has never shown a lag")
	}
	return maxLag
}

// With one of three nodes down, the other two must store every object. The third must get its
// copies from them when it returns.
func TestDurabilityTwoUsesAnotherNodeWhileAReplicaIsDown(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	c := harness.NewCluster(t, "--upstream", fake.URL)
	for _, name := range []string{"n1", "n2", "n3"} {
		c.StartNode(harness.Spec{Name: name, Flags: []string{"--durability", "2"}})
	}
	front := c.StartGateway(harness.Spec{Name: "g1", Env: systest.NoSpool})
	c.WaitConverged()
	c.Member("n3").Kill()
	objects := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", 4, 300<<10))
	systest.ReadAll(t, front, objects)
	var single []string
	for name := range objects {
		if len(c.Holders(name)) != 2 {
			single = append(single, name)
		}
	}
	if len(single) > 0 {
		t.Errorf("%q are not on two nodes after their download completed", single)
	}
	c.Restart("n3")
	for name := range objects {
		if slices.Contains(c.Replicas("default", name), "n3") {
			systest.Eventually(t, name+" at n3", func() bool { return slices.Contains(c.Holders(name), "n3") })
		}
	}
	systest.WantFetchedOnce(t, c, fake, objects)
	for _, request := range systest.WithoutLists(fake.Requests()) {
		if _, ok := objects[strings.TrimPrefix(request, "GET /")]; !ok {
			t.Errorf("unexpected upstream request %s", request)
		}
	}
}
