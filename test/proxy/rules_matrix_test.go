package proxy

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

const (
	matrixHost = "go.example.com"
	// Every test module has these two versions. matrixRules denies the first and allows the second.
	deniedVersion, allowedVersion = "v1.0.0", "v1.1.0"

	unrelatedRules = "rules:\n  - modules: example.com/unrelated\n    deny: Matches no module of the test.\n"
	matrixRules    = `rules:
  - modules: go.example.com/deny
    versions: "<v1.1.0"
    deny: Leaks credentials.
  - modules: go.example.com/allowlist
    versions: ">=v1.1.0"
    allow: true
  - modules: go.example.com/allowlist
    deny: Not on the approved list.
  - modules: go.example.com/minage
    min-age: 7d
  - modules: go.example.com/vulnerable,go.example.com/malware
    vulnerable: deny
  - modules: go.example.com/expired
    deny: No longer maintained.
  - modules: go.example.com/license
    licenses: [MIT, BSD-3-Clause]
exceptions:
  - modules: go.example.com/expired
    versions: v1.0.0
    reason: The first migration.
    expires: 2020-01-01
  - modules: go.example.com/expired
    versions: v1.1.0
    reason: The second migration.
    expires: NEXT_MONTH
`
)

// matrixKinds names the kinds of rule in matrixRules. Each name is also a path element of the
// modules that the rule applies to.
var matrixKinds = []string{"deny", "allowlist", "minage", "vulnerable", "malware", "expired", "license"}

// Suffixes of the test module paths. Each indicates where the module's zips are cached when the
// rules take effect.
const (
	inMemory  = "Memory"
	inSpool   = "Spool"
	notCached = "Cold"
)

// matrixModule is a module that one kind of rule applies to.
type matrixModule struct{ kind, place string }

func (m matrixModule) path() string { return matrixHost + "/" + m.kind + "/" + m.place }
func (m matrixModule) escaped() string {
	return matrixHost + "/" + m.kind + "/!" + strings.ToLower(m.place)
}

func (m matrixModule) file(version, ext string) string { return m.escaped() + "/@v/" + version + ext }

func matrixModules(places ...string) (all []matrixModule) {
	for _, kind := range matrixKinds {
		for _, place := range places {
			all = append(all, matrixModule{kind, place})
		}
	}
	return all
}

// zipRoute is a way to request a zip.
type zipRoute struct {
	name, method, prefix, host string
	header                     []string            // name and value; ETAG stands for the zip's entity tag
	rewrite                    func(string) string // rewrites the object's name
	status                     int                 // expected status for an allowed zip; 0 means 200
}

func zipRoutes() []zipRoute {
	replace := func(from, to string) func(string) string { return strings.NewReplacer(from, to).Replace }
	return []zipRoute{
		{name: "plain"}, // first, so that the allowed zip is cached for the other routes
		{name: "HEAD", method: http.MethodHead},
		{name: "range", header: []string{"Range", "bytes=0-99"}, status: http.StatusPartialContent},
		{name: "If-None-Match", header: []string{"If-None-Match", "ETAG"}, status: http.StatusNotModified},
		{name: "If-Match", header: []string{"If-Match", "ETAG"}},
		{name: "If-Modified-Since", header: []string{"If-Modified-Since", "Fri, 01 Jan 2100 00:00:00 GMT"}, status: http.StatusNotModified},
		{name: "cached-only", prefix: "/cached-only"},
		{name: "Disable-Module-Fetch", header: []string{"Disable-Module-Fetch", "true"}},
		{name: "vanity host", host: matrixHost},
		{name: "forwarded vanity host", header: []string{"X-Forwarded-Host", matrixHost}},
		{name: "public URL", prefix: "/go"},
		{name: "age 0", prefix: "/-/age/0"},
		{name: "age 1h", prefix: "/-/age/1h"},
		{name: "age 90d", prefix: "/-/age/90d"},
		{name: "all prefixes", prefix: "/go/-/age/0/cached-only", host: matrixHost},
		{name: "encoded path", rewrite: replace("example", "%65xample")},
		{name: "encoded case", rewrite: replace("!", "%21")},
		{name: "encoded version", rewrite: replace("@v/v1.", "%40v/v1%2E")},
		{name: "encoded extension", rewrite: replace(".zip", "%2ezi%70")},
		{name: "query string", rewrite: replace(".zip", ".zip?x=.mod")},
		{name: "leading slashes", prefix: "//"},
		{name: "slashes after cached-only", prefix: "/cached-only/"},
		{name: "slashes after the public URL", prefix: "/go/"},
		{name: "slashes after the age", prefix: "/-/age/0/"},
		{name: "trailing slash", rewrite: replace(".zip", ".zip/")},
		// These paths are invalid regardless of the rules.
		{name: "inner slashes", rewrite: replace("/@v/", "//@v/"), status: http.StatusBadRequest},
		{name: "encoded slash", rewrite: replace("/@v/", "%2F@v/"), status: http.StatusBadRequest},
	}
}

// identity is a client. An anonymous one has no token.
type identity struct{ name, token string }

// rulesMatrix is a cluster for testing every combination of rule kind, zipRoute and identity. Its
// gateways load matrixRules only after their caches are warm.
type rulesMatrix struct {
	t          *testing.T
	fake       *upstreamtest.Server
	cluster    *harness.Cluster
	flags      []string // gateway flags
	identities []identity
	// The serve field is a "ringmod serve" process, which is the first node. The gateway field is a
	// separate gateway process.
	serve, gateway *harness.Process
}

// replaceFile writes a file atomically, so that a reload never sees a part of it.
func replaceFile(t *testing.T, name, text string) {
	t.Helper()
	if err := os.WriteFile(name+".new", []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(name+".new", name); err != nil {
		t.Fatal(err)
	}
}

// newRulesMatrix starts the cluster, with the named nodes besides the serve process.
func newRulesMatrix(t *testing.T, nodes ...string) *rulesMatrix {
	t.Helper()
	x := &rulesMatrix{t: t, fake: upstreamtest.New(t)}
	lastMonth := time.Now().AddDate(0, 0, -30).Truncate(time.Second)
	var old []string
	var records []vulndbtest.Record
	for i, m := range matrixModules(inMemory, inSpool, notCached) {
		for _, version := range []string{deniedVersion, allowedVersion} {
			mod := upstreamtest.Module{Path: m.path(), Version: version, Files: map[string]string{"p.go": "package p\n"}}
			if m.place == inSpool {
				mod.Pad = cacheapi.MaxSmallZip
			}
			// The denied version has an unlisted license, an unrecognized one or none, depending on its place.
			if text := map[string]string{inMemory: "https://www.opensource.org/licenses/gpl-3.0", inSpool: "All rights reserved."}[m.place]; m.kind == "license" && version == allowedVersion {
				mod.Files["LICENSE"] = "https://www.opensource.org/licenses/mit"
			} else if m.kind == "license" && text != "" {
				mod.Files["LICENSE"] = text
			}
			x.fake.Add(mod)
			if m.kind != "minage" || version == allowedVersion {
				old = append(old, m.escaped()+"@"+version)
			}
		}
		if prefix := map[string]string{"vulnerable": "GO", "malware": "MAL"}[m.kind]; prefix != "" {
			records = append(records, vulndbtest.Record{
				ID: fmt.Sprintf("%s-2026-%04d", prefix, i), Module: m.path(), Fixed: allowedVersion, Published: lastMonth, Modified: lastMonth,
			})
		}
	}
	tree := systest.LogVersions(t, x.fake, lastMonth, old...)

	dir := t.TempDir()
	rules, tokens := filepath.Join(dir, "rules.yaml"), filepath.Join(dir, "tokens")
	replaceFile(t, rules, unrelatedRules)
	replaceFile(t, tokens, x.addIdentities())
	x.flags = []string{"--rules", rules, "--auth-file", tokens, "--public-url", "http://localhost/go", "--vanity-host", matrixHost}
	x.cluster = harness.NewCluster(t, "--upstream", x.fake.URL, "--sumdb", x.fake.SumdbKey(), "--log-level", "error")
	x.serve = x.cluster.StartServe(harness.Spec{Name: "serve", Flags: x.flags})
	for _, name := range nodes {
		x.cluster.StartNode(harness.Spec{Name: name})
	}
	systest.ImportTrees(t, x.serve, tree)
	// Upstream has no vulnerability database. This one has advisories that are old enough to be enforced.
	importSnapshot(t, x.serve, vulndbtest.Next(t, vulndbtest.Snapshot(t, lastMonth, records...), lastMonth, time.Now(), records...))
	x.gateway = x.cluster.StartGateway(harness.Spec{Name: "gateway", Flags: x.flags})
	x.cluster.WaitConverged()

	for _, p := range []*harness.Process{x.serve, x.gateway} {
		x.wantSignedIn(p)
		x.warm(p)
	}
	if x.gateway.Metric("ringmod_cluster_spools") == 0 {
		t.Fatal("the gateway has spooled no zip")
	}
	replaceFile(t, rules, strings.Replace(matrixRules, "NEXT_MONTH", time.Now().AddDate(0, 1, 0).Format(time.DateOnly), 1))
	for _, p := range []*harness.Process{x.serve, x.gateway} {
		systest.Within(t, systest.Timeout, p.Name+" to apply the rules", func() error {
			for _, m := range matrixModules(inMemory) {
				if resp := x.request(p, zipRoute{}, identity{}, m, deniedVersion); resp.Status != http.StatusForbidden {
					return fmt.Errorf("%s: got %d %.200q, want 403", m.path(), resp.Status, resp.Body)
				}
			}
			return nil
		})
	}
	return x
}

// addIdentities sets x.identities and returns the content of a token file that grants them access.
func (x *rulesMatrix) addIdentities() string {
	issuer := oidctest.Start(x.t)
	file := "anyone - *\n" + issuer.Line("ci", "*")
	x.identities = []identity{{name: "anonymous"}, {"OIDC", issuer.Token(oidctest.Claims{"exp": time.Now().Add(30 * time.Minute).Unix()})}}
	for name, grants := range map[string]string{"reader": "", "admin": "admin", "publisher": "publish=" + matrixHost} {
		token := name + "-Zk3uVq8wJX2wq5bT"
		file += fmt.Sprintf("%s %s * %s\n", name, token, grants)
		x.identities = append(x.identities, identity{name, token})
	}
	return file
}

// wantSignedIn checks that p accepts each identity's token. It calls the API, because downloads are
// open to anyone and so would not test the tokens.
func (x *rulesMatrix) wantSignedIn(p *harness.Process) {
	for _, who := range x.identities {
		if status, body := requestAs(x.t, p, who.token, http.MethodGet, "/-/api/v1/modules"); status != http.StatusOK {
			x.t.Fatalf("%s does not accept %s: %d %s", p.Name, who.name, status, body)
		}
	}
}

// warm requests the zips of the inMemory and inSpool modules at least three times each, so that p
// caches them in its memory or spool.
func (x *rulesMatrix) warm(p *harness.Process) {
	for _, m := range matrixModules(inMemory, inSpool) {
		for _, version := range []string{deniedVersion, allowedVersion} {
			requests := 0
			systest.Within(x.t, systest.Timeout, "a warm "+m.file(version, ".zip"), func() error {
				resp := x.request(p, zipRoute{}, identity{}, m, version)
				source := resp.Header.Get("Cache-Status")
				if requests++; resp.Status != http.StatusOK || requests < 3 || m.place == inMemory && !strings.Contains(source, "memory") {
					return fmt.Errorf("status %d, Cache-Status %q", resp.Status, source)
				}
				return nil
			})
		}
	}
}

func (x *rulesMatrix) request(p *harness.Process, route zipRoute, who identity, m matrixModule, version string) systest.Response {
	name := m.file(version, ".zip")
	if route.rewrite != nil {
		name = route.rewrite(name)
	}
	req, err := http.NewRequestWithContext(x.t.Context(), route.method, p.URL()+route.prefix+"/"+name, nil)
	if err != nil {
		x.t.Fatal(err)
	}
	req.Host = route.host
	if who.token != "" {
		req.Header.Set("Authorization", "Bearer "+who.token)
	}
	if route.header != nil {
		value := route.header[1]
		if value == "ETAG" {
			value = fmt.Sprintf(`"%x"`, sha256.Sum256(x.fake.Zip(m.path(), version)))
		}
		req.Header.Set(route.header[0], value)
	}
	resp, err := p.Client().Do(req)
	if err != nil {
		x.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		x.t.Fatal(err)
	}
	return systest.Response{Status: resp.StatusCode, Header: resp.Header, Body: string(body)}
}

// check requests both versions of each module with every zipRoute and as every identity.
func (x *rulesMatrix) check(p *harness.Process, modules []matrixModule) {
	x.t.Helper()
	for _, route := range zipRoutes() {
		var failures []string
		for _, m := range modules {
			for _, who := range x.identities {
				if err := x.checkCell(p, route, who, m); err != nil {
					failures = append(failures, fmt.Sprintf("%s as %s: %v", m.path(), who.name, err))
				}
			}
		}
		if len(failures) > 0 {
			x.t.Errorf("%s, route %q: %d failures, such as\n%s", p.Name, route.name, len(failures), strings.Join(failures[:min(3, len(failures))], "\n"))
		}
	}
}

func (x *rulesMatrix) checkCell(p *harness.Process, route zipRoute, who identity, m matrixModule) error {
	want := http.StatusForbidden
	if route.status == http.StatusBadRequest {
		want = http.StatusBadRequest
	}
	denied := x.request(p, route, who, m, deniedVersion)
	if denied.Status != want || denied.Header.Get("ETag") != "" || strings.HasPrefix(denied.Body, "PK") {
		return fmt.Errorf("denied version: got %d %.200q, want %d", denied.Status, denied.Body, want)
	}
	allowed := x.request(p, route, who, m, allowedVersion)
	if want := cmp.Or(route.status, http.StatusOK); allowed.Status != want {
		return fmt.Errorf("allowed version: got %d %.200q, want %d", allowed.Status, allowed.Body, want)
	}
	if allowed.Status == http.StatusOK && route.method == "" && allowed.Body != string(x.fake.Zip(m.path(), allowedVersion)) {
		return fmt.Errorf("allowed version: wrong content %.200q", allowed.Body)
	}
	if control := allowed.Header.Get("Cache-Control"); strings.Contains(control, "public") && strings.Contains(control, "max-age=604800") {
		return fmt.Errorf("allowed version: Cache-Control %q lets a shared cache bypass a new rule for a week", control)
	}
	return nil
}

func TestAlternativeURLsAndHeadersDoNotBypassADenial(t *testing.T) {
	t.Parallel()
	x := newRulesMatrix(t)
	x.check(x.gateway, matrixModules(inSpool)) // first, because spools expire
	x.check(x.gateway, matrixModules(inMemory, notCached))
	x.check(x.serve, matrixModules(inMemory, inSpool, notCached))

	for _, m := range matrixModules(inMemory, notCached) {
		for _, name := range []string{m.file(deniedVersion, ".mod"), m.file(deniedVersion, ".info"), "sumdb/" + systest.SumdbName + "/lookup/" + m.escaped() + "@" + deniedVersion} {
			if status, body, err := systest.Get(x.gateway, name); status != http.StatusOK {
				t.Errorf("%s: got %d %q, %v; want 200", name, status, body, err)
			}
		}
		listed := allowedVersion + "\n"
		if m.kind == "license" { // only the zip reveals its license
			listed = deniedVersion + "\n" + listed
		}
		if _, body, err := systest.Get(x.gateway, m.escaped()+"/@v/list"); body != listed {
			t.Errorf("list of %s: got %q, %v; want %q", m.path(), body, err, listed)
		}
		if m.place == notCached && m.kind != "license" && x.fake.Count(m.file(deniedVersion, ".zip")) > 0 {
			t.Errorf("the denied zip of %s was fetched from upstream", m.path())
		}
	}

	// After losing its only node, a gateway still serves the allowed zips from memory.
	x.serve.Kill()
	x.check(x.gateway, matrixModules(inMemory))

	// A gateway that has never reached a node has no ages, advisories or licenses, so it must return
	// 503 for rules that need them.
	alone := x.cluster.StartGateway(harness.Spec{Name: "alone", Flags: x.flags})
	for _, m := range matrixModules(inMemory) {
		want := http.StatusForbidden
		if slices.Contains([]string{"minage", "vulnerable", "malware", "license"}, m.kind) {
			want = http.StatusServiceUnavailable
		}
		if resp := x.request(alone, zipRoute{}, identity{}, m, deniedVersion); resp.Status != want {
			t.Errorf("%s from a gateway that never had a node: got %d %.200q, want %d", m.path(), resp.Status, resp.Body, want)
		}
	}
}

func TestLicenseRuleHoldsOnEveryRouteWithANodeDown(t *testing.T) {
	t.Parallel()
	x := newRulesMatrix(t, "n2", "n3")
	x.cluster.Member("n2").Kill()
	modules := []matrixModule{{"license", inSpool}, {"license", inMemory}, {"license", notCached}}
	x.check(x.gateway, modules)
	x.check(x.serve, modules)

	project := filepath.Join(t.TempDir(), "modules.txt")
	var list strings.Builder
	for _, m := range modules {
		fmt.Fprintf(&list, "%s %s\n%[1]s %[3]s\n", m.path(), deniedVersion, allowedVersion)
	}
	replaceFile(t, project, list.String())
	status, out, stderr := harness.Run(t, nil, "rules", "check", project, "--gateway", x.gateway.URL(), "--json")
	result := &ringmodv1.CheckRulesResponse{}
	if err := protojson.Unmarshal([]byte(out), result); err != nil || status == 0 {
		t.Fatalf("rules check: exit status %d, %v\n%s%s", status, err, out, stderr)
	}
	got := map[string]ringmodv1.LicenseStatus{}
	for _, d := range result.GetDecisions() {
		got[path.Base(d.GetModule())+"@"+d.GetVersion()] = d.GetLicenseStatus()
	}
	want := map[string]ringmodv1.LicenseStatus{
		inMemory + "@" + deniedVersion: licensescan.Recognized, inSpool + "@" + deniedVersion: licensescan.Unrecognized, notCached + "@" + deniedVersion: licensescan.None,
	}
	if !maps.Equal(got, want) {
		t.Errorf("rules check: got %v, want %v", got, want)
	}
}

func TestGOPROXYFallbackDoesNotBypassADenial(t *testing.T) {
	t.Parallel()
	x := newRulesMatrix(t)
	reasons := map[string]string{
		"deny": "Leaks credentials.", "allowlist": "Not on the approved list.", "minage": "7d",
		"vulnerable": "GO-2026-", "malware": "MAL-2026-", "expired": "No longer maintained.", "license": "no license file",
	}
	project := func(goproxy, version string) *harness.Go {
		g := systest.NewGo(t, x.fake, goproxy)
		goMod, goSum := "module example.com/work\n\ngo 1.24\n", ""
		for _, m := range matrixModules(notCached) {
			goMod += "require " + m.path() + " " + version + "\n"
			goSum += systest.GoSum(t, x.fake, m.path(), version)
		}
		g.Write("go.mod", goMod)
		g.Write("go.sum", goSum)
		return g
	}
	clients := map[string]func(*harness.Go) (string, bool){
		"go mod download": func(g *harness.Go) (string, bool) {
			out, err := g.Run("mod", "download")
			return out, err == nil
		},
		"ringmod download": func(g *harness.Go) (string, bool) {
			status, stdout, stderr := runDownload(t, inCopyOf(t, g.Dir, systest.NewGo(t, x.fake, "", g.Env...)))
			return stdout + stderr, status == 0
		},
	}
	for name, download := range clients {
		// Falling back to "direct" would fail in a test anyway. The second GOPROXY list therefore
		// ends with the fake upstream, which would serve the denied version.
		for _, goproxy := range []string{x.gateway.URL() + ",direct", x.gateway.URL() + "/-/age/0," + x.fake.URL} {
			out, ok := download(project(goproxy, deniedVersion))
			if ok {
				t.Errorf("GOPROXY=%s %s succeeded:\n%s", goproxy, name, out)
			}
			for kind, reason := range reasons {
				if !strings.Contains(out, reason) {
					t.Errorf("GOPROXY=%s %s does not show %q for rule %s:\n%s", goproxy, name, reason, kind, out)
				}
			}
			if out, ok := download(project(goproxy, allowedVersion)); !ok {
				t.Errorf("GOPROXY=%s %s failed for allowed versions:\n%s", goproxy, name, out)
			}
		}
	}
	for _, m := range matrixModules(notCached) {
		want := 0
		if m.kind == "license" { // the node fetches the zip to detect its licenses
			want = 1
		}
		if n := x.fake.Count(m.file(deniedVersion, ".zip")); n != want {
			t.Errorf("the upstream got %d requests for the denied zip of %s, want %d", n, m.path(), want)
		}
	}
}
