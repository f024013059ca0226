package browser

import (
	_ "embed"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/gateway/api"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/reserve"
	"github.com/ringmod/ringmod/test/internal/systest"
)

//go:embed testdata/modules.txtar
var sampleModules []byte

const (
	retryModule   = "public.example/retry"
	deniedModule  = "public.example/leaked"
	privateModule = "corp.example/billing"
	advisory      = "GO-2026-0001"

	gatewayName = "gateway-one"

	adminName  = "operator-kim"
	adminToken = "operator-JX2wq5bTd"
	tokens     = adminName + " " + adminToken + " * admin\nanyone - public.example\n"

	denialReason = "Leaks credentials."
	rules        = "rules:\n  - {modules: " + deniedModule + ", deny: " + denialReason + "}\n"
)

var nodeNames = []string{"node-alpha", "node-beta", "node-gamma"}

// site is a cluster of three nodes and a gateway with tokens, rules and a vulnerability database.
type site struct {
	t         *testing.T
	cluster   *harness.Cluster
	upstream  *upstreamtest.Server
	url       string // includes the path prefix
	rulesFile string
}

// newSite starts a site under a path prefix, which may be empty, and caches the sample modules and extra.
func newSite(t *testing.T, prefix string, extra ...upstreamtest.Module) *site {
	t.Helper()
	modules, err := upstreamtest.ParseModules(sampleModules)
	if err != nil {
		t.Fatal(err)
	}
	modules = append(modules, extra...)
	tokenFile, rulesFile := filepath.Join(t.TempDir(), "tokens"), filepath.Join(t.TempDir(), "rules.yaml")
	if err := errors.Join(os.WriteFile(tokenFile, []byte(tokens), 0o600), os.WriteFile(rulesFile, []byte(rules), 0o600)); err != nil {
		t.Fatal(err)
	}
	vulnDB := vulndbtest.Dir(t,
		vulndbtest.Record{ID: advisory, Module: retryModule, Fixed: "1.1.0", Summary: "Unbounded retries", Aliases: []string{"CVE-2026-0001"}},
		vulndbtest.Record{ID: "CORP-2026-0002", Module: privateModule, Summary: "Customers are charged twice"})

	address := reserve.Address(t)
	s := &site{t: t, upstream: upstreamtest.New(t, modules...), url: "http://" + address + prefix, rulesFile: rulesFile}
	s.cluster = harness.NewCluster(t, "--upstream", s.upstream.URL, "--private", "corp.example")
	for i, name := range nodeNames {
		s.cluster.StartNode(harness.Spec{Name: name, Zone: fmt.Sprintf("zone-%d", i+1), Flags: []string{
			"--private-upstream", s.upstream.URL, "--vulndb", vulndbtest.FileURL(vulnDB), "--disk-limit", "2GiB",
		}})
	}
	gateway := s.cluster.StartGateway(harness.Spec{Name: gatewayName, Flags: []string{
		"--http-addr", address, "--public-url", s.url, "--auth-file", tokenFile, "--rules", rulesFile, "--readahead=false",
	}})
	s.cluster.WaitConverged()
	gateway.WaitReady(timeout)

	served := 0
	for _, m := range modules {
		want := http.StatusForbidden
		if m.Path != deniedModule {
			want = http.StatusOK
			served++
		}
		name := "/" + m.Path + "/@v/" + m.Version
		s.get(name+".info", 0)
		s.get(name+".mod", http.StatusOK)
		s.get(name+".zip", want)
	}
	s.waitForAPI("versions?in_use=true", `"replicas":2`, served)
	s.waitForAPI("uses?all_versions=true&module="+retryModule, privateModule, 1)
	s.waitForAPI("vulns", advisory, 1)
	return s
}

// get sends a request with the admin token. A status of zero accepts any response.
func (s *site) get(path string, status int) string {
	s.t.Helper()
	request, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, s.url+path, nil)
	if err != nil {
		s.t.Fatal(err)
	}
	request.SetBasicAuth("token", adminToken)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		s.t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil || status != 0 && response.StatusCode != status {
		s.t.Fatalf("%s: got status %d and error %v, want %d: %s", path, response.StatusCode, err, status, body)
	}
	return string(body)
}

// waitForAPI waits until the response to an inventory query contains text at least n times.
func (s *site) waitForAPI(query, text string, n int) {
	s.t.Helper()
	systest.Within(s.t, 2*time.Minute, query, func() error {
		if body := s.get(api.Prefix+query, 0); strings.Count(body, text) < n {
			return fmt.Errorf("want %d of %s: %s", n, text, body)
		}
		return nil
	})
}
