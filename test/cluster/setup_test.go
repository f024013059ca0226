package cluster

import (
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestSetupInstructionsIncludeTheNodesPrivatePatterns(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, "--upstream", upstreamtest.New(t).URL)
	c.StartNode(harness.Spec{Name: "n1", Flags: []string{"--private", "corp.test", "--private-upstream", "off"}})
	g := c.StartGateway(harness.Spec{Name: "g1"})
	systest.Eventually(t, "the GONOSUMDB command", func() bool {
		_, page, _ := systest.Get(g, "")
		return strings.Contains(page, "GONOSUMDB=corp.test")
	})
}
