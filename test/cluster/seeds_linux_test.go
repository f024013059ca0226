package cluster

import (
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
	"github.com/ringmod/ringmod/test/wan"
)

// A node whose --join address does not resolve must serve requests and log the failure. The members
// run in a network namespace, so that their DNS queries do not leave the machine.
func TestNodeServesRequestsWhenItsJoinAddressDoesNotResolve(t *testing.T) {
	t.Parallel()
	site, fake := wan.New(t, 1, wan.Path{}, 1).Sites[0], upstreamtest.NewUnstarted(t)
	c := harness.NewCluster(t, "--upstream", systest.ServeAt(t, site, fake), "--join", "seed.invalid:8083", "--private", "none")
	node := c.StartNode(harness.Spec{Name: "n1", Host: site})
	gateway := c.StartGateway(harness.Spec{Name: "g1", Host: site})
	c.WaitConverged()
	systest.ReadAll(t, gateway, systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", 1, 10<<10)))
	systest.Eventually(t, "a log line about the seed", func() bool { return strings.Contains(node.Log(), "failed to resolve seed") })
}
