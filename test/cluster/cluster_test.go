package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// The test kills one node and freezes another while clients read fully replicated objects. No
// request may fail, and only objects that lost both replicas may be fetched again.
func TestReadsSucceedWhileNodesAreKilledAndFrozen(t *testing.T) { //nolint:paralleltest // in the long suite, it measures latencies
	freezeTime, mods := 30*time.Second, 120
	if suite.Short() {
		t.Parallel()
		freezeTime, mods = 3*time.Second, 20
	}
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, 5, 2)
	objects := systest.Place(t, c, fake, systest.AddModules(t, fake, "m", mods, 300<<10))
	unavailable := func(name string) bool { // true if the replicas are n2 and n4, the two nodes that will fail
		return slices.Equal(slices.Sorted(slices.Values(c.Replicas("default", name))), []string{"n2", "n4"})
	}
	available := func(name string) bool { return !unavailable(name) }
	l := systest.StartLoad(t, 20, objects.Any(), gateways...)
	l.More(t, 300)
	for _, step := range []struct {
		name     string
		do       func()
		duration time.Duration
	}{
		{"all nodes", func() {}, 0},
		{"n2 killed", c.Member("n2").Kill, 0},
		{"n4 frozen too", c.Member("n4").Freeze, freezeTime},
		{"n4 thawed", c.Member("n4").Thaw, 0},
		{"n2 restarted", func() { c.Restart("n2") }, 0},
	} {
		start := time.Now()
		step.do()
		time.Sleep(step.duration)
		l.More(t, 300)
		l.Report(t, step.name, start, time.Now(), available)
		l.Report(t, step.name+", objects of n2 and n4 alone", start, time.Now(), unavailable)
	}
	c.WaitConverged()
	l.More(t, 300)
	l.Finish(t)
	refetched := slices.DeleteFunc(systest.WithoutLists(fake.Requests()), func(request string) bool { return unavailable(strings.TrimPrefix(request, "GET /")) })
	systest.WantNoRefetch(t, refetched)
	if c.Member("n4").Metric("ringmod_node_answers_total") == 0 {
		t.Error("the frozen node served no requests, so the test is ineffective")
	}
}
