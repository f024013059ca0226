package cluster

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/node/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestPurgeOutlivesAClusterRebuildUntilGatewayStateIsDeleted(t *testing.T) {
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
	if status, text := rebuilt.Command(t.Context(), "purge", "--list"); status != 0 || strings.Contains(text, "leaked0") {
		t.Errorf("the node's purges: status %d, %s", status, text)
	}

	g.Stop()
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	g = start("--join", rebuilt.Gossip)
	g.WaitReady(systest.Timeout)
	if got := statusOf(t, g.URL()+"/"+zip); got != http.StatusOK {
		t.Errorf("without the file: %d", got)
	}
}
