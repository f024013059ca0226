package proxy

import (
	"archive/tar"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// privacyCommands lists the invocations of every command. {M} is a module, {DIR} a project that
// requires it, {TREE} a GOPROXY tree with one of its versions, and {BUNDLE} that tree as a bundle.
// A command without invocations takes no module or project.
var privacyCommands = map[string][]string{
	"audit":    {"{M}", "--now {M}", "--now"},
	"changes":  {"{M}"},
	"doctor":   {"{M}", "{M}@v1.0.0"},
	"download": {"{DIR}"},
	"explain":  {"{M}", "{M}@v1.0.0"},
	"export":   {"--with-private --platform none -o {DIR}/out.tar {DIR}"},
	"import":   {"{TREE}", "{BUNDLE}"},
	"list":     {"{M}", "--gateway {URL} {M}"},
	"publish":  {"{DIR}/lib {M}/lib@v1.0.0", "--gateway {URL} {DIR}/lib {M}/lib@v1.1.0"},
	"purge":    {"--reason test {M}@v1.9.0"},
	"refresh":  {"{M}", "{M}@latest", "{M}@v1.1.0", "{M}/..."},
	"rules":    {"check {DIR}", "check --rules {RULES} {M}@v1.0.0"},
	"uses":     {"{M}", "--gateway {URL} {M}@v1.0.0"},
	"vuln":     {"{DIR}", "--gateway {URL} {DIR}", "--gateway {URL} {M}@v1.0.0"},
	"warm":     {"--platform none {DIR}", "{M}@latest {M}/cmd/tool@v1.1.0"},

	"auth": nil, "certs": nil, "dev": nil, "drain": nil, "forget": nil, "gateway": nil, "help": nil, "init": nil, "login": nil, "logout": nil,
	"backup": nil, "restore": nil, "node": nil, "replicas": nil, "rotate": nil, "scrub": nil, "serve": nil, "status": nil, "version": nil,
	"check": nil, "settings": nil, "token": nil,
}

// privacyRoutes lists the requests for every route, by its name in the HTTP API reference. A
// route without requests is asked for as it is named.
var privacyRoutes = map[string][]string{
	"GET /MODULE/@v/…": {
		"/{M}/@v/list", "/{M}/@latest", "/{M}/@v/v1.0.0.info", "/{M}/@v/main.info", "/{M}/@v/v1.0.0.mod", "/{M}/@v/v1.0.0.zip", "/{M}/@v/v1.8.0.zip",
		"/sumdb/" + systest.SumdbName + "/lookup/{M}@v1.0.0", "/cached-only/{M}/@v/list", "/cached-only/{M}/@v/v1.1.0.zip",
	},
	"GET /-/age/DURATION/…":                {"/-/age/7d/{M}/@v/list", "/-/age/7d/{M}/@latest", "/-/age/7d/{M}/@v/v1.1.0.zip"},
	"GET /-/age/DURATION":                  {"/-/age/7d"},
	"GET /PACKAGE?go-get=1":                {"//{M}/pkg?go-get=1", "//{M}/pkg"},
	"GET /-/api/v1/versions":               {"/-/api/v1/versions?module={M}"},
	"GET /-/api/v1/modules":                {"/-/api/v1/modules?pattern={M}"},
	"GET /-/api/v1/vulns":                  {"/-/api/v1/vulns?pattern={M}"},
	"GET /-/api/v1/uses":                   {"/-/api/v1/uses?module={M}"},
	"GET /-/api/v1/rules/decisions":        {"/-/api/v1/rules/decisions?pattern={M}"},
	"GET /-/vulndb/…":                      {"/-/vulndb/index/modules.json", "/-/vulndb/ID/{M}.json"},
	"GET /-/search":                        {"/-/search?q={M}", "/-/search?q={M}@v1.1.0"},
	"GET /-/m/MODULE[@VERSION][/PATH]":     {"/-/m/{M}", "/-/m/{M}@v1.0.0", "/-/m/{M}@v1.7.0/pkg", "/-/m/{M}?tab=versions"},
	"GET /-/security":                      {"/-/security?pattern={M}"},
	"GET /-/sign-in/…":                     {"/-/sign-in/start"},
	"GET /-/changes":                       {"/-/changes?subject={M}"},
	"GET /-/static/…":                      {"/-/static/{M}"},
	"GET /-/…":                             {"/-/other/{M}/@v/list"},
	"POST /-/hooks/push":                   {"/-/hooks/push?module={M}"},
	"PUT /-/publish/MODULE/@v/VERSION.zip": {"/-/publish/{M}/@v/v1.5.0.zip"},

	"GET /-/setup": nil, "GET /-/sign-in/client": nil, "POST /-/sign-in/token": nil, "POST /-/sign-out": nil,
	"POST /-/api/v1/vulns": nil, "POST /-/api/v1/rules/check": nil,
	"GET /": nil, "GET /-/cluster": nil, "GET /-/vulndb": nil, "GET /-/index": nil, "GET /-/index/private": nil, "GET /index": nil,
	"GET /favicon.ico": nil, "GET /healthz": nil, "GET /readyz": nil, "GET /-/available": nil, "GET /robots.txt": nil,
}

func TestPrivacyTestCoversEveryCommandAndRoute(t *testing.T) {
	t.Parallel()
	_, help, _ := harness.Run(t, nil, "help")
	_, help, _ = strings.Cut(help, "Commands:")
	var commands []string
	for _, m := range regexp.MustCompile(`(?m)^  ([a-z]+) `).FindAllStringSubmatch(help, -1) {
		commands = append(commands, m[1])
	}
	if slices.Sort(commands); !slices.Equal(commands, slices.Sorted(maps.Keys(privacyCommands))) {
		t.Errorf("privacyCommands must list %q", commands)
	}

	// The reference's tables of routes are generated from the gateway's and the inventory API's.
	reference, err := os.ReadFile("../../docs/reference/http-api.md")
	if err != nil {
		t.Fatal(err)
	}
	var routes []string
	for _, m := range regexp.MustCompile("(?m)^\\|([A-Z]+)\\|`([^`]+)`").FindAllSubmatch(reference, -1) {
		routes = append(routes, fmt.Sprintf("%s %s", m[1], m[2]))
	}
	if slices.Sort(routes); !slices.Equal(routes, slices.Sorted(maps.Keys(privacyRoutes))) {
		t.Errorf("privacyRoutes must list %q", routes)
	}
}

// publicHosts records the requests that reach the servers that stand for public hosts.
type publicHosts struct {
	mu       sync.Mutex
	requests []string // with headers and bodies
}

// front returns the URL of a recording proxy for a server.
func (p *publicHosts) front(t *testing.T, server string) string {
	t.Helper()
	u, err := url.Parse(server)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(u)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		dump, _ := httputil.DumpRequest(r, true)
		p.mu.Lock()
		p.requests = append(p.requests, string(dump))
		p.mu.Unlock()
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(s.Close)
	return s.URL
}

// saw returns the first lines of the requests that contain text.
func (p *publicHosts) saw(text string) (lines []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.requests {
		if line, _, _ := strings.Cut(r, "\r"); strings.Contains(r, text) {
			lines = append(lines, line)
		}
	}
	return lines
}

func writePrivateFiles(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		name = filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestPrivateNamesReachNoPublicHostThroughAnyCommandOrRoute(t *testing.T) {
	t.Parallel()
	const control, onNodes, onOneNode = "control.example", "nodes.example", "one-node.example"
	const onGateway = "gateway.example"
	settings := map[string]string{ // the client's, by host
		"goprivate.example": "GOPRIVATE", "gonoproxy.example": "GONOPROXY", "gonosumdb.example": "GONOSUMDB", onNodes: "", onOneNode: "", control: "",
	}
	hosts := slices.Sorted(maps.Keys(settings))
	mirror, internal := upstreamtest.New(t), upstreamtest.New(t)
	var records []vulndbtest.Record
	for i, host := range hosts {
		for _, version := range []string{"v1.0.0", "v1.1.0", "v1.5.0"} {
			m := upstreamtest.Module{Path: host + "/m", Version: version}
			if internal.Add(m); host == control {
				mirror.Add(m)
			}
		}
		records = append(records, vulndbtest.Record{ID: fmt.Sprint("GO-2026-000", i), Module: host + "/m", Fixed: "1.1.0"})
	}
	files := writePrivateFiles(t, map[string]string{
		"rules": fmt.Sprintf("rules: [{modules: %q, min-age: 7d, vulnerable: deny, dry-run: true}, {modules: %q, min-age: 7d, licenses: MIT, dry-run: true}]",
			strings.Join(hosts, ","), onGateway),
		"tokens": "anyone - *\noperator " + operatorToken + " * admin publish=*\n",
		"secret": hookSecret,
	})
	var public publicHosts
	mirrorURL, database := public.front(t, mirror.URL), mirror.SumdbKey()+" "+public.front(t, mirror.URL)+"/direct/"+mirror.SumdbName()
	c := harness.NewCluster(t, "--upstream", mirrorURL, "--sumdb", database, "--rules", filepath.Join(files, "rules"),
		"--vulndb", public.front(t, vulndbtest.NewServer(t, time.Now(), records...).URL))
	nodeFlags := []string{"--private", onNodes, "--private-upstream", internal.URL, "--archive", "file://" + filepath.ToSlash(t.TempDir())}
	gatewayFlags := []string{"--auth-file", filepath.Join(files, "tokens"), "--hook-secret-file", filepath.Join(files, "secret"), "--vanity-host", onNodes, "--vanity-host", onOneNode}
	c.StartNode(harness.Spec{Name: "n1", Flags: slices.Concat(nodeFlags, []string{"--private", onNodes + "," + onOneNode})})
	node := c.StartNode(harness.Spec{Name: "n2", Flags: nodeFlags})
	gateways := []*harness.Process{
		c.StartServe(harness.Spec{Name: "n3", Flags: slices.Concat(nodeFlags, gatewayFlags)}),
		c.StartGateway(harness.Spec{Name: "g1", Flags: slices.Concat(gatewayFlags, []string{"--private", onGateway})}),
	}
	c.WaitConverged()

	// The go command fetches GONOPROXY modules from their own hosts. This proxy keeps it on loopback.
	noNetwork := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(noNetwork.Close)
	var all sync.WaitGroup
	for _, host := range hosts {
		env := []string{
			"GOENV=off", "GOFLAGS=-modcacherw", "GOTOOLCHAIN=local", "GOMODCACHE=" + t.TempDir(), "GOPRIVATE=", "GONOPROXY=", "GONOSUMDB=", "GOSUMDB=" + mirror.SumdbKey(),
			"GOPROXY=" + gateways[1].URL(), "HTTPS_PROXY=" + noNetwork.URL, "HTTP_PROXY=" + noNetwork.URL, "NO_PROXY=", "no_proxy=",
			"RINGMOD_TOKEN=" + operatorToken, "RINGMOD_ADDR=" + node.GRPC,
		}
		if settings[host] != "" {
			env = append(env, settings[host]+"="+host, "GOPROXY="+mirrorURL+","+gateways[1].URL())
		}
		client := privacyClient{t: t, module: host + "/m", setting: settings[host], source: internal}
		expand := client.project(gateways[1].URL(), filepath.Join(files, "rules"))
		all.Go(func() {
			for _, g := range gateways {
				client.requestRoutes(g, expand)
			}
			client.runCommands(env, expand)
		})
	}
	client := privacyClient{t: t, module: onGateway + "/m", source: internal}
	internal.Add(upstreamtest.Module{Path: client.module, Version: "v1.1.0"})
	client.requestRoutes(gateways[1], client.project(gateways[1].URL(), filepath.Join(files, "rules")))
	all.Wait()

	for _, host := range append(hosts, onGateway) {
		if seen := public.saw(host); host != control && len(seen) > 0 {
			t.Errorf("a public host saw %s: %q", host, seen)
		}
	}
	for _, request := range []string{"/" + control + "/m/@v/list", "/lookup/" + control, "/index/db.json"} {
		if len(public.saw(request)) == 0 {
			t.Errorf("no public host saw %s", request)
		}
	}
	for _, host := range []string{onNodes, onOneNode} {
		if status, text, err := systest.Get(gateways[1], host+"/m/@v/v1.1.0.mod"); status != http.StatusOK {
			t.Errorf("%s is not served: %d %s, %v", host, status, text, err)
		}
	}
}

// privacyClient uses one module.
type privacyClient struct {
	t       *testing.T
	module  string
	setting string // the variable that marks the module as private on the client, if any
	source  *upstreamtest.Server
}

// project writes the client's files, and returns the replacer for the placeholders.
func (c privacyClient) project(gateway, rules string) *strings.Replacer {
	files := map[string]string{
		"go.mod":     "module app.example\ngo 1.21\nrequire " + c.module + " v1.0.0\n",
		"lib/go.mod": "module " + c.module + "/lib\n",
	}
	var bundle bytes.Buffer
	archive := tar.NewWriter(&bundle)
	for name, data := range harness.Files(c.source, upstreamtest.Module{Path: c.module, Version: "v1.1.0"}) {
		if !strings.HasSuffix(name, ".info") { // the import of a directory then asks upstream for it
			files["tree/"+name] = string(data)
		}
		_ = archive.WriteHeader(&tar.Header{Name: name, Size: int64(len(data))})
		_, _ = archive.Write(data)
	}
	if err := archive.Close(); err != nil {
		c.t.Fatal(err)
	}
	files["bundle.tar"] = bundle.String()
	dir := writePrivateFiles(c.t, files)
	return strings.NewReplacer("{M}", c.module, "{DIR}", dir, "{TREE}", dir+"/tree", "{BUNDLE}", dir+"/bundle.tar", "{URL}", gateway, "{RULES}", rules)
}

func (c privacyClient) runCommands(env []string, expand *strings.Replacer) {
	for _, name := range slices.Sorted(maps.Keys(privacyCommands)) {
		if name == "download" && c.setting != "" && c.setting != "GOPRIVATE" {
			continue // it runs the go command, which needs both GONOPROXY and GONOSUMDB to keep a name private
		}
		for _, args := range privacyCommands[name] {
			status, _, stderr := harness.Run(c.t, env, append([]string{name}, strings.Fields(expand.Replace(args))...)...)
			if c.t.Logf("%s: %s %s: exit status %d: %.200s", c.module, name, args, status, stderr); status == 2 {
				c.t.Errorf("%s %s is a usage error", name, args)
			}
		}
	}
}

// requestRoutes sends every request. A gateway cannot see a client's settings, so a client that has
// any declares them as ringmod's commands do.
func (c privacyClient) requestRoutes(g *harness.Process, expand *strings.Replacer) {
	for route, paths := range privacyRoutes {
		method, name, _ := strings.Cut(route, " ")
		if paths == nil {
			paths = []string{name}
		}
		for _, path := range paths {
			req := c.request(method, g.URL(), expand.Replace(path))
			if req == nil {
				continue
			}
			resp, err := g.Client().Do(req)
			if err != nil {
				c.t.Errorf("%s: %v", route, err)
				continue
			}
			body, _ := io.ReadAll(resp.Body)
			_ = resp.Body.Close()
			if c.t.Logf("%s: %s %s: %d", c.module, method, path, resp.StatusCode); method != http.MethodGet && resp.StatusCode == http.StatusBadRequest {
				c.t.Errorf("%s is an invalid request: %s", route, body)
			}
		}
	}
}

// request builds a request. A path of the form //HOST/PATH is for a vanity host. Those serve only the
// modules of the cluster, so the result is nil if the client has settings of its own.
func (c privacyClient) request(method, gateway, path string) *http.Request {
	var host, body string
	if rest, ok := strings.CutPrefix(path, "//"); ok {
		if host, path, _ = strings.Cut(rest, "/"); c.setting != "" {
			return nil
		}
		path = "/" + path
	}
	versions := fmt.Sprintf(`"versions":[{"path":%q,"version":"v1.0.0"}]`, c.module)
	switch {
	case method == http.MethodPut:
		body = string(c.source.Zip(c.module, "v1.5.0"))
	case strings.HasPrefix(path, "/-/hooks/"):
		body = fmt.Sprintf(`{"ref":"refs/tags/v1.1.0","project":{"web_url":"https://%s"}}`, c.module)
	case strings.HasSuffix(path, "/check") && c.setting != "":
		body = fmt.Sprintf(`{%s,"private":%q}`, versions, c.module)
	case path == "/-/sign-in/token":
		body = `{"id_token":"invalid"}`
	case method == http.MethodPost:
		body = "{" + versions + "}"
	}
	req, err := http.NewRequestWithContext(c.t.Context(), method, gateway+path, strings.NewReader(body))
	if err != nil {
		c.t.Error(err)
		return nil
	}
	req.Host = cmp.Or(host, req.Host)
	req.SetBasicAuth("token", operatorToken)
	req.Header.Set("X-Gitlab-Token", hookSecret)
	req.Header.Set("X-Gitlab-Event", "Tag Push Hook")
	if c.setting != "" {
		req.Header.Set("Disable-Module-Fetch", "true")
		req.Header.Set(privacy.Header, "true")
	}
	return req
}
