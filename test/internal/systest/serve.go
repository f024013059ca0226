package systest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
)

// ShortTimeouts are upstream timeouts that are short, yet long enough not to expire spuriously on a
// loaded machine. They expire only in tests of an unresponsive upstream.
var ShortTimeouts = upstream.Timeouts{
	Connect: 10 * time.Second, TLS: 10 * time.Second, Header: 10 * time.Second, Stall: 3 * time.Second, Retry: 500 * time.Millisecond,
}

// SumdbName is the name of the fake upstream's checksum database.
const SumdbName = "sum.upstream.test"

// ServeVerifying starts a "ringmod serve" process that fetches from the given fake upstream and
// verifies modules against that upstream's checksum database.
func ServeVerifying(t *testing.T, fake *upstreamtest.Server, dir string, flags ...string) *harness.Process {
	t.Helper()
	return harness.Serve(t, append([]string{
		"--data-dir", dir, "--upstream", fake.URL, "--sumdb", fake.SumdbKey(), "--log-level", "error",
	}, flags...)...)
}

// NoZipMemory is an environment that keeps a gateway from serving popular zips from its memory.
var NoZipMemory = []string{"RINGMOD_ZIP_MEMORY=off"}

// NoSpool is like [NoZipMemory], but also disables the spool, so that every request for a large zip goes to a node.
var NoSpool = append([]string{"TMPDIR=/nonexistent"}, NoZipMemory...)

// StartCluster starts nodes n1, n2, ... and gateways g1, g2, ... on loopback, and waits for membership
// to converge. So that requests keep reaching the nodes, the gateways have no memory for large zips, and
// even-numbered ones have no spool either.
func StartCluster(t *testing.T, fake *upstreamtest.Server, nodes, gateways int, flags ...string) (*harness.Cluster, []*harness.Process) {
	t.Helper()
	c := harness.NewCluster(t, slices.Concat([]string{"--upstream", fake.URL}, flags)...)
	for i := range nodes {
		c.StartNode(harness.Spec{Name: fmt.Sprintf("n%d", i+1)})
	}
	var front []*harness.Process
	for i := range gateways {
		s := harness.Spec{Name: fmt.Sprintf("g%d", i+1), Env: NoZipMemory}
		if i%2 == 1 {
			s.Env = NoSpool
		}
		front = append(front, c.StartGateway(s))
	}
	c.WaitConverged()
	return c, front
}

// WantNoRefetch fails the test unless the given list of upstream requests is empty.
func WantNoRefetch(t *testing.T, requests []string) {
	t.Helper()
	if len(requests) > 0 {
		t.Errorf("%d unexpected upstream requests: %q", len(requests), requests[:min(len(requests), MaxFailures)])
	}
}

// WaitForCopies waits until each object is stored on all its replicas in the default region.
func WaitForCopies(t *testing.T, c *harness.Cluster, objects Objects) {
	t.Helper()
	Within(t, 2*time.Minute, "every replica has its copies", func() error {
		for name := range objects {
			holders := c.Holders(name)
			for _, node := range c.Replicas("default", name) {
				if !slices.Contains(holders, node) {
					return fmt.Errorf("%s is at %v and not at %s", name, holders, node)
				}
			}
		}
		return nil
	})
}

// ServeUnverified starts "ringmod serve" with the given fake upstream and no checksum database.
func ServeUnverified(t *testing.T, fake *upstreamtest.Server, flags ...string) *harness.Process {
	t.Helper()
	return harness.Serve(t, append([]string{"--data-dir", t.TempDir(), "--upstream", fake.URL, "--sumdb", "off", "--log-level", "error"}, flags...)...)
}

// Stalls returns how often the running members have failed over: from a coordinator, from a stalled fetch to another
// region's copy, or from a node that stopped responding while its connections stayed open. Each failover may cause a
// duplicate upstream request, because the abandoned node may already have sent one.
func Stalls(c *harness.Cluster) (n int) {
	for _, p := range c.Running() {
		n += int(p.Metric("ringmod_fill_takeovers_total") + p.Metric(`ringmod_cluster_failovers_total{reason="silent"}`))
	}
	return n
}
