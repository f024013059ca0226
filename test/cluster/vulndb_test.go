package cluster

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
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

func TestZipsAreRefusedOnlyUntilTheInitialVulnerabilitySourcesAreRead(t *testing.T) {
	t.Parallel()
	fake, dir := upstreamtest.New(t), t.TempDir()
	systest.AddModules(t, fake, "m", 1, 1<<10)
	rules := filepath.Join(dir, "rules")
	if err := os.WriteFile(rules, []byte("rules:\n- modules: \"*\"\n  vulnerable: deny\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	// Each start lists one source more, which does not exist yet.
	var sources []string
	for i, want := range []int{http.StatusServiceUnavailable, http.StatusServiceUnavailable, http.StatusOK} {
		source := filepath.Join(dir, fmt.Sprint(i))
		sources = append(sources, vulndbtest.FileURL(source))
		p := systest.ServeUnverified(t, fake, "--data-dir", filepath.Join(dir, "data"), "--rules", rules, "--vulndb", strings.Join(sources, ","))
		if got, text, err := systest.Get(p, "example.com/m0/@v/v1.0.0.zip"); got != want {
			t.Fatalf("without source %d: got %d %s (%v), want %d", i, got, text, err, want)
		}
		if i == 0 {
			p.Stop() // before there is a snapshot
		}
		if err := os.Rename(vulndbtest.Dir(t, vulndbtest.Record{ID: fmt.Sprint("GO-", i), Module: "public.test/m"}), source); err != nil {
			t.Fatal(err)
		}
		if i > 0 {
			systest.Eventually(t, "the zip", func() bool { return statusOf(t, p.URL()+"/example.com/m0/@v/v1.0.0.zip") == http.StatusOK })
			p.Stop()
		}
	}
}

func TestSecurityPageHasFindingsFromAnExplicitSourceWithoutAFirstQuery(t *testing.T) {
	t.Parallel()
	dir := vulndbtest.Dir(t, vulndbtest.Record{ID: "CORP-1", Module: "example.com/m0"})
	fake := upstreamtest.New(t)
	systest.AddModules(t, fake, "m", 1, 1<<10)
	p := harness.NewCluster(t, "--upstream", fake.URL, "--vulndb", vulndbtest.FileURL(dir)).StartServe(harness.Spec{Name: "n1"})
	harness.NewGo(t, "GOPROXY="+p.URL(), "GOSUMDB=off").Must("mod", "download", "example.com/m0@v1.0.0")
	systest.Eventually(t, "the finding", func() bool {
		_, page, _ := systest.Get(p, "-/security")
		return strings.Contains(page, "CORP-1")
	})
}
