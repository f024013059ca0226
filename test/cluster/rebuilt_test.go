package cluster

import (
	"net/http"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestPurgeThatOutlivesAClusterRebuildOnAGatewayCanBeListedAndLifted(t *testing.T) {
	t.Parallel()
	const zip = "example.com/leaked0/@v/v1.0.0.zip"
	fake := upstreamtest.New(t)
	systest.AddModules(t, fake, "leaked", 1, 1<<10)
	startCluster := func() *harness.Process {
		return harness.NewCluster(t, "--upstream", fake.URL, "--cluster", t.Name()).StartNode(harness.Spec{Name: "n1"})
	}
	old, rebuilt := startCluster(), startCluster()
	start, dir := restartableGateway(t, "--join", old, fake.URL)
	g := start()
	if status, text := old.Command(t.Context(), "purge", "example.com/leaked0@v1.0.0", "--reason", "leaked"); status != 0 {
		t.Fatal(text)
	}
	awaitSaved(t, dir, zip)
	old.Kill()
	g.Kill()

	g = start("--join", old.Gossip+","+rebuilt.Gossip)
	g.WaitReady(systest.Timeout)
	awaitSaved(t, dir, rebuilt.Gossip)
	if err := checkPurged(g, "leaked", zip); err != nil {
		t.Error(err)
	}
	systest.Eventually(t, "the node to list the gateway's purge", func() bool {
		status, text := rebuilt.Command(t.Context(), "purge", "--list", "--json")
		return status == 0 && strings.Contains(text, "leaked0") && strings.Contains(text, `"only_gateways": true`)
	})
	if status, text := rebuilt.Command(t.Context(), "purge", "example.com/leaked0@v1.0.0", "--lift"); status != 0 {
		t.Fatal(text)
	}
	if got := statusOf(t, g.URL()+"/"+zip); got != http.StatusOK {
		t.Errorf("after the lift: %d", got)
	}
}
