package storage

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
	"github.com/ringmod/ringmod/test/wan"
)

func needGovulncheck(t *testing.T) string {
	t.Helper()
	binary, err := filepath.Abs("../../.tmp/bin/govulncheck")
	if err == nil {
		_, err = os.Stat(binary)
	}
	if err != nil && os.Getenv("CI") != "true" {
		t.Skipf("%v: make test-system installs it", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return binary
}

// findings returns the sorted findings of govulncheck for the project in g.Dir. If site is not nil,
// govulncheck runs in the site's network namespace.
func findings(t *testing.T, g *harness.Go, site *wan.Site, db string) (found []string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), needGovulncheck(t), "-db", db, "-format", "json", "./...")
	var stderr bytes.Buffer
	cmd.Dir, cmd.Env, cmd.Stderr = g.Dir, g.Env, &stderr
	var out []byte
	run := func() (err error) {
		out, err = cmd.Output()
		return err
	}
	var err error
	if site != nil {
		err = site.Do(run)
	} else {
		err = run()
	}
	if err != nil {
		t.Fatalf("govulncheck -db %s: %v\n%s", db, err, &stderr)
	}
	for messages := json.NewDecoder(bytes.NewReader(out)); ; {
		var message struct{ Finding json.RawMessage }
		if err := messages.Decode(&message); errors.Is(err, io.EOF) {
			slices.Sort(found)
			return found
		} else if err != nil {
			t.Fatal(err)
		}
		if message.Finding != nil {
			found = append(found, string(message.Finding))
		}
	}
}

func vulnDBModule(records ...vulndbtest.Record) upstreamtest.Module {
	return systest.VulnDBModule(time.Date(2024, 1, 2, 3, 4, 5, 0, time.UTC), records...)
}

func vulnDBStatus(t *testing.T, p *harness.Process) int {
	t.Helper()
	status, _, err := systest.Get(p, "-/vulndb/index/db.json")
	if err != nil {
		t.Fatal(err)
	}
	return status
}

func TestGovulncheckFindingsAreTheSameFromOnlineAndOfflineClusters(t *testing.T) {
	t.Parallel()
	needGovulncheck(t)
	const lib = "example.com/lib"
	records := []vulndbtest.Record{
		{ID: "GO-2024-0001", Module: lib, Fixed: "1.1.0", Packages: []string{lib}},
		{ID: "GO-2024-0002", Module: lib, Unreviewed: true},
		{ID: "GO-2024-0003", Module: lib, Fixed: "0.9.0"},
		{ID: "GO-2024-0004", Module: lib, Withdrawn: true},
		{ID: "GO-2024-0005", Module: "example.com/other"},
	}
	fake := upstreamtest.New(t, vulnDBModule(records...),
		upstreamtest.Module{Path: lib, Version: "v1.0.0", Files: map[string]string{"lib.go": "package lib\n\nfunc F() {}\n"}})
	outside, gateways := systest.StartCluster(t, fake, 2, 1, "--sumdb", fake.SumdbKey())
	g := systest.NewGo(t, fake, gateways[0].URL())
	g.Write("main.go", "package main\n\nimport \"example.com/lib\"\n\nfunc main() { lib.F() }\n")
	g.Must("get", lib+"@v1.0.0")

	want := findings(t, g, nil, vulndbtest.FileURL(vulndbtest.Dir(t, records...)))
	for i, r := range records {
		if found := strings.Contains(strings.Join(want, ""), r.ID); found != (i < 2) {
			t.Fatalf("%s found in the directory: %v", r.ID, found)
		}
	}
	if slices.ContainsFunc(fake.Requests(), func(r string) bool { return strings.Contains(r, "vulndb") }) {
		t.Error("the database was fetched before its first use")
	}
	if got := findings(t, g, nil, gateways[0].URL()+"/-/vulndb"); !slices.Equal(got, want) {
		t.Errorf("online: got %s\nwant %s", got, want)
	}
	if zip := "golang.org/x/vulndb/@v/" + vulnDBModule().Version + ".zip"; fake.Count(zip) != 1 || len(outside.Holders(zip)) > 0 {
		t.Errorf("the zip was fetched %d times and is cached on %v", fake.Count(zip), outside.Holders(zip))
	}
	both, only := filepath.Join(t.TempDir(), "both.tar"), filepath.Join(t.TempDir(), "only.tar")
	wantCommand(t, outside.Member("n2"), 0, "", "export", "--with-vulndb", "-o", both, lib+"@v1.0.0")
	wantCommand(t, outside.Member("n2"), 0, "", "export", "--with-vulndb", "-o", only, "--since", both)

	site := wan.New(t, 1, wan.Path{}, 1).Sites[0]
	inside := harness.NewCluster(t, "--upstream", "off", "--offline", "--sumdb", fake.SumdbKey())
	n1 := inside.StartNode(harness.Spec{Name: "n1", Host: site})
	n2 := inside.StartNode(harness.Spec{Name: "n2", Host: site})
	gateway := inside.StartGateway(harness.Spec{Name: "g1", Host: site})
	inside.WaitConverged()
	corrupt := rewriteBundle(t, only, func(_ string, content []byte) []byte { return content[:len(content)-1] })
	wantCommand(t, n1, 1, "", "import", corrupt)
	if status := vulnDBStatus(t, gateway); status != http.StatusServiceUnavailable {
		t.Errorf("status %d before the import", status)
	}
	wantCommand(t, n1, 0, `"result":"stored","target":"vulndb"`, "import", "--json", both)
	wantCommand(t, n1, 0, `"result":"held","target":"vulndb"`, "import", "--json", only)
	systest.EventuallyWithin(t, time.Minute, "the other node has the database", func() bool {
		info, err := os.Stat(filepath.Join(inside.DataDir("n2"), "vulndb"))
		return err == nil && info.Size() > 0
	})
	n1.Kill()
	n2.Kill()
	inside.Restart("n2")
	systest.EventuallyWithin(t, time.Minute, "the gateway serves the database", func() bool { return vulnDBStatus(t, gateway) == http.StatusOK })
	g.Env = append(g.Env, "HTTP_PROXY=", "GOPROXY=off")
	if got := findings(t, g, site, gateway.URL()+"/-/vulndb"); !slices.Equal(got, want) {
		t.Errorf("offline: got %s\nwant %s", got, want)
	}
}

func TestVulnDBModuleWithAWrongChecksumIsRefused(t *testing.T) {
	t.Parallel()
	m := vulnDBModule(vulndbtest.Record{ID: "GO-2024-0001", Module: "example.com/lib"})
	fake := upstreamtest.New(t, m)
	fake.LieZip(m.Path, m.Version)
	p := systest.ServeVerifying(t, fake, t.TempDir())
	if status := vulnDBStatus(t, p); status != http.StatusServiceUnavailable || fake.Count(".zip") != 1 {
		t.Errorf("status %d after %d downloads", status, fake.Count(".zip"))
	}
	if n := p.Metric("ringmod_vulndb_refresh_failures_total"); n != 1 {
		t.Errorf("%v failures", n)
	}
}
