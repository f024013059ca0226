package cluster

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// The test restarts the nodes one by one with --replicas 3, and then with 2, while upstream fails
// and clients read through every kind of gateway. No request may fail, and each round must end
// fully replicated.
func TestReadsSucceedWhileTheReplicationFactorIsChanged(t *testing.T) { //nolint:paralleltest // it measures latencies
	if suite.Short() {
		t.Skip("takes minutes; run by make test-long")
	}
	versions, reads, nodes := 300, 500, []string{"n1", "n2", "n3", "n4", "n5", "serve"}
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, len(nodes)-1, 1, systest.FastCompletion...)
	c.StartServe(harness.Spec{Name: "serve", Env: systest.NoSpool})
	gateways = append(gateways, c.StartGateway(harness.Spec{Name: "g2", Env: systest.NoSpool, ViewFrom: []string{c.Member("n1").GRPC, c.Member("n2").GRPC}}))
	c.WaitConverged()
	objects, fresh := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", versions, 300<<10)), systest.ObjectsOf(fake, systest.AddModules(t, fake, "fresh", 5*versions, 0))
	first := c.StartGateway(harness.Spec{Name: "first"})
	systest.ReadConcurrently(t, first, objects)
	systest.ReadConcurrently(t, first, fresh)
	first.Stop()
	systest.WaitForCompletion(t, c, objects)
	systest.WaitForCompletion(t, c, fresh)
	fake.Fault("", upstreamtest.Fault{Status: 503})
	fake.Reset()
	next := mostlyZips(objects, fresh)
	l := systest.StartLoad(t, 10, next, gateways...)
	defer l.Finish(t)
	serveLoad := systest.StartLoad(t, 5, next, c.Member("serve"))
	for _, replicas := range []int{3, 2} {
		start := time.Now()
		for _, name := range nodes {
			l.More(t, reads)
			if name == "serve" { // this member is also a gateway, so stop its clients during the restart
				serveLoad.Finish(t)
			}
			c.Member(name).Stop()
			l.More(t, reads)
			p := c.Restart(name, "--replicas", strconv.Itoa(replicas))
			if name == "serve" {
				serveLoad = systest.StartLoad(t, 5, next, p)
			}
			t.Logf("%s was ready %v after its start", name, p.WaitReady(settleTimeout).Round(10*time.Millisecond))
		}
		c.SetReplicas(replicas)
		c.WaitConverged()
		systest.WaitForCopies(t, c, objects)
		l.More(t, reads)
		serveLoad.More(t, reads)
		l.Report(t, fmt.Sprint(replicas, " copies"), start, time.Now(), nil)
		c.Eventually(settleTimeout, "all members to use the new replica count", func(p *harness.Process) error {
			if n := p.Metric("ringmod_view_replicas"); int(n) != replicas {
				return fmt.Errorf("%s keeps %v copies, want %d", p.Name, n, replicas)
			}
			return nil
		})
	}
	serveLoad.Finish(t)
	if got := systest.WithoutLists(fake.Requests()); len(got) > 0 {
		t.Errorf("upstream requests %q, want none", got[:min(len(got), 10)])
	}
}

// mostlyZips returns a Chooser whose requests miss a gateway's memory cache. The Chooser usually
// selects a zip from the set named large, whose zips are too big for that cache. Occasionally it
// selects a file from the set named fresh, but never the same one twice.
func mostlyZips(large, fresh systest.Objects) systest.Chooser {
	zips := maps.Clone(large)
	maps.DeleteFunc(zips, func(name string, _ [32]byte) bool { return !strings.HasSuffix(name, ".zip") })
	zip, small := zips.Any(), make(chan string, len(fresh))
	for name := range fresh {
		small <- name
	}
	return func(random *rand.Rand) (string, [32]byte) {
		if random.IntN(8) == 0 {
			select {
			case name := <-small:
				return name, fresh[name]
			default:
			}
		}
		return zip(random)
	}
}
