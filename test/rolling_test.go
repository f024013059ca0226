package test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/node/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
)

// TestRollingUpgrade restarts all nodes one after the other under load, each on
// other ports than before and as soon as the one before is ready. No client notices,
// and no object moves.
func TestRollingUpgrade(t *testing.T) { //nolint:paralleltest // a long one reports latencies
	if testing.Short() {
		t.Parallel()
	}
	for _, nodes := range []int{3, 6} {
		if nodes == 3 || !testing.Short() {
			t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) { upgrade(t, nodes) })
		}
	}
}

func upgrade(t *testing.T, nodes int) {
	t.Helper()
	mods := 40 * nodes
	if testing.Short() {
		mods = 20
	}
	fake := upstreamtest.New(t)
	c, gateways := startCluster(t, fake, nodes, 2)
	objects := place(t, c, fake, modules(t, fake, "m", mods, 300<<10))
	before := holders(c, objects)
	l := startLoad(t, 20, objects.any(), gateways...)
	start := time.Now()
	for i := range nodes {
		name := fmt.Sprintf("n%d", i+1)
		l.more(t, 200)
		c.Member(name).Stop()
		l.more(t, 200)
		ready := c.Restart(name).WaitReady(time.Minute)
		t.Logf("%s was ready %v after its start", name, ready.Round(10*time.Millisecond))
	}
	l.more(t, 200)
	l.finish(t)
	l.report(t, "rolling upgrade", start, time.Now(), nil)
	if got, excused := fake.Requests(), stalls(gateways); len(got) > excused {
		t.Errorf("upstream requests %q, want at most %d, one for each failover from a stalled node", got, excused)
	}
	for name, after := range holders(c, objects) {
		// A node that fetched an object in place of a stalled replica has an extra copy.
		if fake.Count("/"+name) == 0 && !slices.Equal(after, before[name]) {
			t.Errorf("%s is on %v, want it where it was, on %v", name, after, before[name])
		}
	}
}

// stalls counts failovers from nodes that stopped responding with their connections open. Each may cost
// an upstream request if the other replica is unavailable. Only short runs, which share the machine, allow any.
func stalls(gateways []*harness.Process) (n int) {
	if !testing.Short() {
		return 0
	}
	for _, gateway := range gateways {
		n += int(gateway.Metric(`ringmod_cluster_failovers_total{reason="silent"}`))
	}
	return n
}

// holders tells where each object lies.
func holders(c *harness.Cluster, objects library) map[string][]string {
	all := map[string][]string{}
	for name := range objects {
		all[name] = c.Holders(name)
	}
	return all
}
