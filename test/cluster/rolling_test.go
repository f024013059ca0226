package cluster

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// The nodes are restarted one at a time under load, each on new ports.
func TestRollingRestartFailsNoRequestsAndMovesNoObjects(t *testing.T) { //nolint:paralleltest // in the long suite, it measures latencies
	if suite.Short() {
		t.Parallel()
	}
	for _, nodes := range []int{3, 6} {
		if nodes == 3 || !suite.Short() {
			t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) { rollingRestart(t, nodes) })
		}
	}
}

func rollingRestart(t *testing.T, nodes int) {
	t.Helper()
	mods := 40 * nodes
	if suite.Short() {
		mods = 20
	}
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, nodes, 2)
	objects := systest.Place(t, c, fake, systest.AddModules(t, fake, "m", mods, 300<<10))
	before := holders(c, objects)
	l := systest.StartLoad(t, 20, objects.Any(), gateways...)
	start := time.Now()
	for i := range nodes {
		name := fmt.Sprintf("n%d", i+1)
		l.More(t, 200)
		c.Member(name).Stop()
		l.More(t, 200)
		ready := c.Restart(name).WaitReady(time.Minute)
		t.Logf("%s was ready %v after its start", name, ready.Round(10*time.Millisecond))
	}
	l.More(t, 200)
	l.Finish(t)
	l.Report(t, "rolling upgrade", start, time.Now(), nil)
	systest.WantNoRefetch(t, systest.WithoutLists(fake.Requests()))
	for name, after := range holders(c, objects) {
		if !slices.Equal(after, before[name]) {
			t.Errorf("%s is on %v, want it still on %v", name, after, before[name])
		}
	}
}

// holders returns the nodes that store each object.
func holders(c *harness.Cluster, objects systest.Objects) map[string][]string {
	all := map[string][]string{}
	for name := range objects {
		all[name] = c.Holders(name)
	}
	return all
}
