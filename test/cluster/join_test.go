package cluster

import (
	"net/http"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestNewServerThatCannotJoinItsClusterServesModulesButIsNotReady(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	other := harness.Serve(t, "--upstream", fake.URL, "--sumdb", "off", "--data-dir", t.TempDir(), "--cluster", "other")
	office := harness.Serve(t, "--upstream", fake.URL, "--sumdb", "off", "--data-dir", t.TempDir(), "--join", other.Gossip, "--private", "none")
	objects := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", 3, 10<<10))
	systest.ReadAll(t, office, objects)
	if got, err := systest.Fetch(t, "http://"+office.Admin+"/readyz"); err != nil || got.Status != http.StatusServiceUnavailable {
		t.Errorf("/readyz: status %d, %v; want 503", got.Status, err)
	}
}
