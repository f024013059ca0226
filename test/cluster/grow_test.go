package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// settleTimeout is how long to wait for a node to become ready, or for all members to learn of a
// change to the cluster.
const settleTimeout = 3 * time.Minute

// While upstream fails and clients read at random, one node joins, one is drained and one is lost.
// No request may fail, each step must end fully replicated, and the join must not move much more
// than the new node's share of the data.
func TestNoObjectIsLostWhenNodesJoinDrainOrDie(t *testing.T) { //nolint:paralleltest // in the long suite, it measures latencies
	versions, reads := 1000, 3000
	if suite.Short() {
		t.Parallel()
		versions, reads = 60, 300
	}
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, 3, 2, systest.FastCompletion...)
	objects := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", versions, 50<<10))
	systest.ReadConcurrently(t, gateways[0], objects)
	systest.WaitForCompletion(t, c, objects)
	fake.Fault("", upstreamtest.Fault{Status: 503})
	fake.Reset()
	l := systest.StartLoad(t, 20, objects.Any(), gateways...)
	defer l.Finish(t)
	step := func(what string, do func()) {
		t.Helper()
		start := time.Now()
		do()
		l.More(t, reads)
		l.Report(t, what, start, time.Now(), nil)
		if got := systest.WithoutLists(fake.Requests()); len(got) > 0 {
			t.Fatalf("%s: upstream requests %q, want none", what, got[:min(len(got), 10)])
		}
	}
	step("before", func() {})
	step("a fourth node joins", func() { joinNode(t, c, "n4", objects) })
	step("after", func() {})
	step("a node is drained", func() { drainNode(t, c, "n2", objects, false) })
	step("a node is lost", func() { killAndForget(t, c, "n3", objects) })
	step("after the loss", func() {})
}

// joinNode starts a node and waits until it is ready and all objects are on their replicas. It
// checks that no node is assigned more than 1.25 times the mean number of bytes per node, and that
// the join moves no more than that amount.
func joinNode(t *testing.T, c *harness.Cluster, name string, objects systest.Objects) {
	t.Helper()
	moved := -pulledBytes(c)
	start := time.Now()
	ready := c.StartNode(harness.Spec{Name: name}).WaitReady(settleTimeout)
	systest.WaitForCopies(t, c, objects)
	elapsed := time.Since(start)
	c.WaitConverged()
	moved += pulledBytes(c)
	sizes, total := ownedBytes(c, objects)
	nodes := float64(len(sizes))
	fair := total / nodes
	t.Logf("%s was ready after %v, all copies were there after %v; %.2f of a fair share was moved", name, ready.Round(10*time.Millisecond), elapsed.Round(10*time.Millisecond), moved/fair)
	for node, size := range sizes {
		t.Logf("%s stores %.2f times the mean", node, size/fair)
		if size > 1.25*fair {
			t.Errorf("%s stores %.0f bytes, %.2f times the mean, want at most 1.25", node, size, size/fair)
		}
	}
	if moved > 1.25*fair {
		t.Errorf("%.0f bytes were moved, %.2f of a fair share, want 1.25 at most", moved, moved/fair)
	}
}

// pulledBytes returns the number of bytes that the running nodes have copied from each other.
func pulledBytes(c *harness.Cluster) float64 {
	var n float64
	for _, p := range c.Running() {
		if p.GRPC != "" {
			n += p.Metric("ringmod_replication_pulled_bytes_total")
		}
	}
	return n
}

// ownedBytes returns, by node, the total size of the objects that the node is a replica of. It also
// returns the sum over all nodes.
func ownedBytes(c *harness.Cluster, objects systest.Objects) (sizes map[string]float64, total float64) {
	sizes = map[string]float64{}
	for name := range objects {
		for _, node := range c.Replicas("default", name) {
			size := float64(c.Size(node, name))
			sizes[node] += size
			total += size
		}
	}
	return sizes, total
}

// drainNode runs "ringmod drain" for a node, and waits until the node has exited and all objects
// are on their replicas. If resumed is set, the node may have left already, and cannot confirm its drain.
func drainNode(t *testing.T, c *harness.Cluster, name string, objects systest.Objects, resumed bool) {
	t.Helper()
	p, start := c.Member(name), time.Now()
	// Send the command to another node: if the named node is already draining, it may exit before
	// the command connects.
	others := slices.DeleteFunc(c.Running(), func(other *harness.Process) bool { return other == p || other.GRPC == "" })
	code, out, errOut := harness.Run(t, nil, "drain", name, "--addr", others[0].GRPC)
	t.Logf("drain ended after %v:\n%s", time.Since(start).Round(10*time.Millisecond), out)
	wantCode := 0
	if resumed && strings.Contains(out, "had already left") {
		wantCode = 1
	}
	if code != wantCode || !strings.Contains(out, "has left") {
		t.Fatalf("drain exited with status %d: %s%s", code, out, errOut)
	}
	if err := p.Wait(); err != nil {
		t.Errorf("the drained node exited with %v, want status 0", err)
	}
	c.Remove(name)
	systest.WaitForCopies(t, c, objects)
	t.Logf("all copies were there %v after the beginning of the drain", time.Since(start).Round(10*time.Millisecond))
}

// killAndForget kills a node, runs "ringmod forget" for it, and waits until its objects are
// replicated again.
func killAndForget(t *testing.T, c *harness.Cluster, name string, objects systest.Objects) {
	t.Helper()
	forget := func() (int, string) {
		code, out, errOut := harness.Run(t, nil, "forget", name, "--addr", c.Running()[0].GRPC)
		return code, out + errOut
	}
	if code, text := forget(); code != 1 || !strings.Contains(text, name+" is up") {
		t.Errorf("forgetting a node that is up: %d %s, want an error that it is up", code, text)
	}
	c.Member(name).Kill()
	start := time.Now()
	systest.Eventually(t, name+" to be seen as down", func() bool {
		code, _ := forget()
		return code == 0
	})
	c.Remove(name)
	systest.WaitForCopies(t, c, objects)
	t.Logf("all copies were there %v after %s was killed", time.Since(start).Round(10*time.Millisecond), name)
	c.Eventually(settleTimeout, "all members to have forgotten it", func(p *harness.Process) error {
		if n := p.Metric(`ringmod_members{role="node",state="forgotten"}`); n != 1 {
			return fmt.Errorf("%s knows %v forgotten nodes, want 1", p.Name, n)
		}
		return nil
	})
}

// Two nodes join while another is drained. One joining node and the draining node are killed
// midway. Both must resume after a restart, without failed reads or upstream requests.
func TestKilledNodesResumeJoiningOrDrainingAfterARestart(t *testing.T) {
	t.Parallel()
	versions := 300
	if suite.Short() {
		versions = 30
	}
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, 4, 2, systest.FastCompletion...)
	objects := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", versions, 100<<10))
	systest.ReadConcurrently(t, gateways[0], objects)
	systest.WaitForCompletion(t, c, objects)
	fake.Fault("", upstreamtest.Fault{Status: 503})
	fake.Reset()
	l := systest.StartLoad(t, 5, objects.Any(), gateways...)
	defer l.Finish(t)

	c.StartNode(harness.Spec{Name: "n5"})
	c.StartNode(harness.Spec{Name: "n6"})
	leaving := func(p *harness.Process) bool { return p.Metric(`ringmod_members{role="node",state="leaving"}`) == 1 }
	drainOutput := make(chan string)
	go func() {
		_, out, errOut := harness.Run(t, nil, "drain", "n1", "--addr", c.Member("n2").GRPC)
		drainOutput <- out + errOut
	}()
	c.Member("n5").Kill()
	systest.Eventually(t, "n1 to leave", func() bool { return leaving(c.Member("n2")) })
	c.Member("n1").Kill()
	if out := <-drainOutput; strings.Contains(out, "has left") {
		t.Errorf("drain reported success for a node that was killed while draining:\n%s", out)
	}
	c.Restart("n5")
	c.Restart("n1")
	systest.Eventually(t, "n1 to resume draining", func() bool { // n1 may also have finished draining and left by now
		n2 := c.Member("n2")
		return n2.Metric(`ringmod_members_up{role="node",state="leaving"}`) == 1 || n2.Metric(`ringmod_members{role="node",state="left"}`) == 1
	})
	drainNode(t, c, "n1", objects, true)
	for _, name := range []string{"n5", "n6"} {
		c.Member(name).WaitReady(settleTimeout)
	}
	systest.WaitForCopies(t, c, objects)
	c.WaitConverged()
	l.More(t, 300)
	if got := systest.WithoutLists(fake.Requests()); len(got) > 0 {
		t.Errorf("upstream requests %q, want none", got[:min(len(got), 10)])
	}
}
