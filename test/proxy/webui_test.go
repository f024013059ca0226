package proxy

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/gateway/api"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// contentMark is a word that appears in the README, documentation and source of each uiModule.
const contentMark = "Zipcontent"

// unusedLib is stored in each uiCluster, although no client has requested it.
const unusedLib = "public.example/unused"

// uiModule returns a module with a README, packages, and HTML and SVG files that contain scripts.
func uiModule(path, version string, requires ...string) upstreamtest.Module {
	const script = "<script>alert(1)</script>"
	var mod strings.Builder
	fmt.Fprintln(&mod, "module", path)
	for _, r := range requires {
		fmt.Fprintln(&mod, "require", r, "v1.0.0")
	}
	return upstreamtest.Module{Path: path, Version: version, Files: map[string]string{
		"go.mod":     mod.String(),
		"README.md":  "# " + contentMark + "\n\n[Page](page.html) ![Logo](logo.svg) ![Badge](https://badge.example/b.svg)\n\n" + script + "\n",
		"lib.go":     "// Package lib is " + contentMark + ".\npackage lib\n\n// F is " + script + ".\nfunc F() {}\n",
		"sub/sub.go": "// Package sub is " + contentMark + ".\npackage sub\n",
		"page.html":  "<!DOCTYPE html>" + script + contentMark,
		"logo.svg":   `<svg xmlns="http://www.w3.org/2000/svg" onload="alert(1)">` + script + contentMark + "</svg>",
	}}
}

// uiCluster is a "ringmod serve" process and a separate gateway. Both load a token file and a rules
// file, and serve under uiPrefix.
type uiCluster struct {
	*harness.Cluster

	upstream *upstreamtest.Server
	rules    string
	node     *harness.Process
	gateways []*harness.Process
}

func newUICluster(t *testing.T, gatewayFlags ...string) *uiCluster {
	t.Helper()
	c := &uiCluster{upstream: upstreamtest.New(t), rules: filepath.Join(t.TempDir(), "rules.yaml")}
	c.upstream.Add(systest.VulnDBModule(time.Now().Add(-time.Hour),
		vulndbtest.Record{ID: "GO-2026-0001", Module: publicLib, Fixed: "1.2.0"},
		vulndbtest.Record{ID: "CORP-2026-0002", Module: teamLib},
		vulndbtest.Record{ID: "CORP-2026-0003", Module: hiddenLib, Summary: "A hidden flaw"}))
	tokens := filepath.Join(t.TempDir(), "tokens")
	writeUIConfig(t, tokens, accessTokens)
	writeUIConfig(t, c.rules, isolationRules)
	c.Cluster = harness.NewCluster(t, "--upstream", c.upstream.URL, "--private", "corp.example,hidden.example")
	unused := uiModule(unusedLib, "v1.0.0")
	c.upstream.Add(unused)
	for name, data := range harness.Files(c.upstream, unused) {
		c.Put("member-one", name, data)
	}
	gatewayFlags = append(gatewayFlags, "--auth-file", tokens, "--rules", c.rules, "--public-url", "http://localhost"+uiPrefix, "--readahead=false")
	c.node = c.StartServe(harness.Spec{Name: "member-one", Flags: append([]string{"--private-upstream", c.upstream.URL}, gatewayFlags...)})
	c.gateways = []*harness.Process{c.node, c.StartGateway(harness.Spec{Name: "member-two", Flags: gatewayFlags})}
	c.WaitConverged()
	systest.Eventually(t, "the node has indexed its files", func() bool { return c.inventory(t)[unusedLib+"@v1.0.0"].GetReplicas() > 0 })
	// Otherwise, the node's periodic pass would fetch this list in the middle of a test.
	if resp := (uiClient{c.node, operatorToken}).get(t, "/"+unusedLib+"/@v/list"); resp.Status != http.StatusOK {
		t.Fatalf("the list of %s: %+v", unusedLib, resp)
	}
	return c
}

func writeUIConfig(t *testing.T, name, content string) {
	t.Helper()
	if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

// download adds the modules to upstream and requests them through each gateway. It waits until the
// inventory has recorded the downloads.
func (c *uiCluster) download(t *testing.T, token string, modules ...upstreamtest.Module) {
	t.Helper()
	c.upstream.Add(modules...)
	for _, m := range modules {
		for _, g := range c.gateways {
			for _, ext := range []string{".mod", ".zip"} {
				if resp := (uiClient{g, token}).get(t, "/"+m.Path+"/@v/"+m.Version+ext); resp.Status != http.StatusOK {
					t.Fatalf("%s@%s: %+v", m.Path, m.Version, resp)
				}
			}
		}
	}
	systest.WaitForCompletion(t, c.Cluster, systest.ObjectsOf(c.upstream, modules))
	systest.Eventually(t, "the inventory has the downloads", func() bool {
		all := c.inventory(t)
		return !slices.ContainsFunc(modules, func(m upstreamtest.Module) bool {
			v := all[m.Path+"@"+m.Version]
			if v.GetReplicas() == 0 || len(v.GetReaders()) == 0 {
				return true
			}
			return strings.Contains(m.Files["go.mod"], "require "+publicLib) &&
				!strings.Contains(uiClient{c.node, operatorToken}.get(t, api.Prefix+"uses?all_versions=true&module="+publicLib).Body, m.Path)
		})
	})
}

// inventory returns all versions and the clients that downloaded them, by PATH@VERSION.
func (c *uiCluster) inventory(t *testing.T) map[string]*ringmodv1.InventoryVersion {
	t.Helper()
	var list ringmodv1.ListVersionsResponse
	resp := uiClient{c.node, operatorToken}.get(t, api.Prefix+"versions?readers=true")
	if err := protojson.Unmarshal([]byte(resp.Body), &list); err != nil {
		t.Fatalf("%v: %+v", err, resp)
	}
	all := map[string]*ringmodv1.InventoryVersion{}
	for _, v := range list.GetVersions() {
		all[v.GetModule()+"@"+v.GetVersion()] = v
	}
	return all
}

// loadDatabase runs "ringmod vuln" to make the node fetch the vulnerability database, and waits
// until the gateways show the findings.
func (c *uiCluster) loadDatabase(t *testing.T) {
	t.Helper()
	if status, text := c.node.Command(t.Context(), "vuln"); status != 3 {
		t.Fatalf("ringmod vuln: want findings, got status %d: %s", status, text)
	}
	for _, g := range c.gateways {
		systest.Eventually(t, "the security page has findings", func() bool {
			return strings.Contains(uiClient{g, ""}.get(t, "/-/security").Body, "GO-2026-0001")
		})
	}
}

// contentPages returns the paths of the pages that show the content of a uiModule.
func contentPages(name string) []string {
	p := "/-/m/" + name
	return []string{p, p + "/sub", p + "/lib.go?tab=source", p + "/page.html?tab=source", p + "/logo.svg?tab=source"}
}

// wantAllPages checks that a crawl reached every kind of page of a uiModule.
func wantAllPages(t *testing.T, pages map[string]systest.Response, name string) {
	t.Helper()
	for _, path := range contentPages(name) {
		if !strings.Contains(pages[path].Body, contentMark) {
			t.Errorf("%s: got status %d without the module's content", path, pages[path].Status)
		}
	}
	tab := "/-/m/" + name + "?tab="
	for _, path := range []string{"/-/search", "/-/cluster", "/-/security", tab + "versions", tab + "requirements", tab + "users", tab + "vulnerabilities"} {
		if pages[path].Status != http.StatusOK {
			t.Errorf("the crawl did not reach %s, only %v", path, slices.Sorted(maps.Keys(pages)))
		}
	}
}

func TestWebUIRevealsNothingAboutModulesThatAClientMayNotRead(t *testing.T) {
	t.Parallel()
	c := newUICluster(t)
	c.download(t, teamToken, uiModule(publicLib, "v1.0.0"), uiModule(teamLib, "v1.0.0", publicLib))
	c.loadDatabase(t)

	// These pages refer to hiddenLib, which is not cached yet. For clients that are not allowed to
	// read hiddenLib, the pages must stay the same after the module is cached.
	probes := append(contentPages(hiddenLib+"@v1.0.0"), "/-/m/"+hiddenLib, "/-/m/"+hiddenLib+"/sub", "/-/m/"+hiddenLib+"@v1.1.0",
		"/-/m/"+hiddenLib+"?tab=versions", "/-/m/"+hiddenLib+"?tab=users", "/-/m/"+hiddenLib+"?tab=vulnerabilities",
		"/-/search?q=hidden", "/-/search?q="+hiddenLib, "/-/security?pattern="+hiddenLib, "/-/security?id=CORP-2026-0003", "/-/changes")
	observe := func(client uiClient) map[string]systest.Response {
		pages := client.crawl(t)
		for path, resp := range pages {
			secrets := []string{"/hidden", "hidden.example", "hidden flaw", "CORP-2026-0003", "reader-operator", "member-", c.node.GRPC, c.DataDir(c.node.Name)}
			if client.token == "" {
				secrets = append(secrets, "corp.example", "CORP-", "reader-")
			}
			for _, secret := range secrets {
				if _, after, found := strings.Cut(resp.Body, secret); found {
					t.Errorf("%s, token %q, %s: found %q before %.80q", client.gateway.Name, client.token, path, secret, after)
				}
			}
		}
		for _, path := range probes {
			pages[path], _ = client.page(t, path)
		}
		return pages
	}
	before := map[uiClient]map[string]systest.Response{}
	for _, g := range c.gateways {
		for _, client := range []uiClient{{g, teamToken}, {g, ""}} {
			before[client] = observe(client)
			wantAllPages(t, before[client], publicLib+"@v1.0.0")
		}
		wantAllPages(t, before[uiClient{g, teamToken}], teamLib+"@v1.0.0")
	}

	c.download(t, operatorToken, uiModule(hiddenLib, "v1.0.0", publicLib), uiModule(hiddenLib, "v1.1.0"), uiModule("hidden.example/m", "v1.0.0", publicLib, teamLib))
	c.purge(t, hiddenLib, "v1.1.0")
	for _, g := range c.gateways {
		// An admin must see the hidden modules. The crawl also fills the gateway's caches, which
		// must not leak them to other clients.
		pages := uiClient{g, operatorToken}.crawl(t)
		wantAllPages(t, pages, hiddenLib+"@v1.0.0")
		for path, want := range map[string]string{
			"/-/search": hiddenLib, "/-/security": "hidden flaw", "/-/cluster": "member-one", "/-/m/" + publicLib + "@v1.0.0?tab=users": "reader-team",
			"/-/changes": hiddenLib + "@v1.1.0",
		} {
			if !strings.Contains(pages[path].Body, want) {
				t.Errorf("%s: an admin does not see %q on %s", g.Name, want, path)
			}
		}
	}
	for client, want := range before {
		for path, got := range observe(client) {
			what := fmt.Sprintf("%s, token %q, %s", client.gateway.Name, client.token, path)
			if got.Status != want[path].Status {
				t.Errorf("%s: the status changed from %d to %d", what, want[path].Status, got.Status)
			}
			wantSameLines(t, what, withoutTimes(got.Body), withoutTimes(want[path].Body))
		}
	}
}

// purge purges a version and waits until the gateways refuse it.
func (c *uiCluster) purge(t *testing.T, path, version string) {
	t.Helper()
	if status, text := c.node.Command(t.Context(), "purge", path+"@"+version, "--reason", "Leaked a key."); status != 0 {
		t.Fatalf("ringmod purge: status %d: %s", status, text)
	}
	c.waitRefused(t, path, version)
}

func (c *uiCluster) waitRefused(t *testing.T, path, version string) {
	t.Helper()
	for _, g := range c.gateways {
		systest.Eventually(t, "the gateway refuses the zip", func() bool {
			return uiClient{g, operatorToken}.get(t, "/"+path+"/@v/"+version+".zip").Status != http.StatusOK
		})
	}
}

func TestBrowsingTheWebUIFetchesNothingAndRecordsNoDownloads(t *testing.T) {
	t.Parallel()
	c := newUICluster(t)
	uncached := uiModule("public.example/uncached", "v1.0.0")
	c.upstream.Add(uncached, uiModule(publicLib, "v1.1.0"))
	c.download(t, teamToken, uiModule(publicLib, "v1.0.0"), uiModule(teamLib, "v1.0.0", publicLib))
	systest.WaitForStored(t, c.DataDir(c.node.Name), publicLib+"/@v/v1.1.0.mod", publicLib+"/@v/v1.1.0.info") // the latest version
	browse := func() {
		for _, g := range c.gateways {
			client := uiClient{g, operatorToken}
			wantAllPages(t, client.crawl(t), publicLib+"@v1.0.0")
			if !strings.Contains(client.get(t, "/-/m/"+unusedLib+"@v1.0.0").Body, contentMark) {
				t.Errorf("%s does not show the unused module", g.Name)
			}
			for _, path := range slices.Concat(contentPages(unusedLib+"@v1.0.0"), contentPages(uncached.Path+"@v1.0.0"), contentPages(publicLib+"@v1.1.0"),
				contentPages(publicLib+"@latest"), contentPages(publicLib+"@main"), []string{"/-/search?q=" + uncached.Path, "/-/search?q=GO-2026-0001", "/-/unknown"}) {
				client.page(t, path)
			}
		}
	}
	before, requests := c.inventory(t), len(c.upstream.Requests())
	// The inventory records a version's last use only to the day, so a new use is detectable only
	// for a version that was not used today.
	if v := before[unusedLib+"@v1.0.0"]; v == nil || time.Since(v.GetLastUsed().AsTime()) < 24*time.Hour {
		t.Fatalf("want a stored version without a recent use, got %v", v)
	}
	browse()
	if got := c.upstream.Requests()[requests:]; len(got) > 0 {
		t.Errorf("browsing without the vulnerability database caused upstream requests: %q", got)
	}
	c.loadDatabase(t)
	requests = len(c.upstream.Requests())
	browse()
	if got := c.upstream.Requests()[requests:]; len(got) > 0 {
		t.Errorf("browsing caused upstream requests: %q", got)
	}

	// Wait for a later download through each gateway to reach the inventory. Any use caused by
	// browsing should have arrived by then.
	for i, g := range slices.Clone(c.gateways) {
		one := *c
		one.gateways = []*harness.Process{g}
		one.download(t, teamToken, uiModule("public.example/later", fmt.Sprintf("v1.%d.0", i)))
	}
	after := c.inventory(t)
	maps.DeleteFunc(after, func(_ string, v *ringmodv1.InventoryVersion) bool { return v.GetModule() == "public.example/later" })
	for name, got := range after {
		for _, v := range []*ringmodv1.InventoryVersion{got, before[name]} {
			if used := v.GetLastUsed(); used != nil {
				used.Nanos = 0 // a node drops them when it writes the use to disk
			}
		}
		if !proto.Equal(got, before[name]) {
			t.Errorf("browsing changed %s from %v to %v", name, before[name], got)
		}
	}
}

func TestWebUIHidesRenderedContentAfterAPurgeOrDenial(t *testing.T) {
	t.Parallel()
	c := newUICluster(t)
	c.download(t, teamToken, uiModule(teamLib, "v1.0.0"), uiModule(teamApp, "v1.0.0"))
	check := func(when, path string, visible bool) {
		t.Helper()
		for _, g := range c.gateways {
			for _, page := range append(contentPages(path+"@v1.0.0"), contentPages(path)...) {
				for _, token := range []string{teamToken, operatorToken} {
					if resp, _ := (uiClient{g, token}).page(t, page); strings.Contains(resp.Body, contentMark) != visible {
						t.Errorf("%s: %s on %s: got status %d, want content visible = %v", when, page, g.Name, resp.Status, visible)
					}
				}
			}
		}
	}
	check("at first", teamLib, true)
	check("at first", teamApp, true)

	writeUIConfig(t, c.rules, "rules: [{modules: "+teamApp+", deny: Awaiting review.}]\n")
	c.waitRefused(t, teamApp, "v1.0.0")
	check("after the denial", teamApp, false)
	check("after the denial of another module", teamLib, true)
	for _, g := range c.gateways {
		for _, path := range []string{"/-/security", "/-/m/" + teamApp + "@v1.0.0"} {
			if resp := (uiClient{g, teamToken}).get(t, path); !strings.Contains(resp.Body, "Awaiting review.") {
				t.Errorf("%s on %s does not show the rule's reason", path, g.Name)
			}
		}
	}

	c.purge(t, teamLib, "v1.0.0")
	check("after the purge", teamLib, false)
}

func TestWebUIWorksOffline(t *testing.T) {
	t.Parallel()
	c := newUICluster(t)
	c.download(t, teamToken, uiModule(publicLib, "v1.0.0"))
	c.loadDatabase(t)
	for _, g := range slices.Backward(c.gateways) {
		g.Stop()
	}
	requests := len(c.upstream.Requests())
	gateways := []*harness.Process{c.Restart("member-one", "--offline"), c.Restart("member-two")}
	c.WaitConverged()
	for _, g := range gateways {
		pages := uiClient{g, operatorToken}.crawl(t)
		wantAllPages(t, pages, publicLib+"@v1.0.0")
		if !strings.Contains(pages["/-/security"].Body, "GO-2026-0001") {
			t.Errorf("%s does not use the stored vulnerability database", g.Name)
		}
	}
	if got := c.upstream.Requests()[requests:]; len(got) > 0 {
		t.Errorf("got upstream requests: %q", got)
	}
}

func TestDisabledWebUIReturns404ExceptForTheSetupPage(t *testing.T) {
	t.Parallel()
	c := newUICluster(t, "--web-ui", "off")
	c.download(t, teamToken, uiModule(publicLib, "v1.0.0"))
	for _, g := range c.gateways {
		client := uiClient{g, operatorToken}
		resp := client.get(t, "/")
		if resp.Status != http.StatusOK || !strings.Contains(resp.Body, "GOPROXY=http://localhost"+uiPrefix) || strings.Contains(resp.Body, `="`+uiPrefix+"/-/") {
			t.Errorf("%s: want a setup page without links to the UI, got %+v", g.Name, resp)
		}
		for _, path := range append(contentPages(publicLib+"@v1.0.0"), "/-/search", "/-/cluster", "/-/security", "/-/static/site.css") {
			if resp := client.get(t, path); resp.Status != http.StatusNotFound {
				t.Errorf("%s on %s: got status %d, want 404", path, g.Name, resp.Status)
			}
		}
	}
}
