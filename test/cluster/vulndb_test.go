package cluster

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	"github.com/ringmod/ringmod/node/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestGatewayHidesAdvisoriesForModulesThatNodesDeclarePrivate(t *testing.T) {
	t.Parallel()
	dir := vulndbtest.Dir(t, vulndbtest.Record{ID: "GO-1", Module: "public.test/m"}, vulndbtest.Record{ID: "CORP-1", Module: "corp.test/m"})
	tokens := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(tokens, []byte("anyone - public.test\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c := harness.NewCluster(t, "--upstream", upstreamtest.New(t).URL)
	n := c.StartNode(harness.Spec{Name: "n1", Flags: []string{"--private", "corp.test", "--private-upstream", "off", "--vulndb", vulndbtest.FileURL(dir)}})
	for name, viewFrom := range map[string][]string{"gossip": nil, "view-from": {n.GRPC}} {
		g := c.StartGateway(harness.Spec{Name: name, ViewFrom: viewFrom, Flags: []string{"--auth-file", tokens}})
		var index string
		systest.Eventually(t, "the database", func() bool {
			status, text, _ := systest.Get(g, "-/vulndb/index/modules.json")
			index = text
			return status == http.StatusOK
		})
		if !strings.Contains(index, "public.test") || strings.Contains(index, "corp.test") {
			t.Errorf("%s: got %s, want only the public module", name, index)
		}
	}
}
