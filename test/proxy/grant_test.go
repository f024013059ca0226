package proxy

import (
	"io"
	"net/http"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// It relies on TestPrivacyTestCoversEveryCommandAndRoute, which compares privacyRoutes with the route table.
func TestWithoutATokenFileNoRouteShowsAPrivateModuleToARemoteClient(t *testing.T) {
	t.Parallel()
	const host, name = "corp.example", "unannounced"
	const private, missing = host + "/" + name, host + "/nonexistent"
	mirror, internal := upstreamtest.New(t), upstreamtest.New(t)
	for _, version := range []string{"v1.0.0", "v1.1.0", "v1.5.0"} {
		internal.Add(upstreamtest.Module{Path: private, Version: version})
	}
	mirror.Add(upstreamtest.Module{Path: "example.com/public", Version: "v1.0.0"})
	files := writePrivateFiles(t, map[string]string{"rules": "rules: [{modules: " + private + ", min-age: 7d, dry-run: true}]", "secret": hookSecret})
	database := vulndbtest.NewServer(t, time.Now(), vulndbtest.Record{ID: "GO-2026-0001", Module: private, Fixed: "1.1.0"})
	c := harness.NewCluster(t, "--upstream", mirror.URL, "--sumdb", mirror.SumdbKey(), "--rules", filepath.Join(files, "rules"), "--vulndb", database.URL)
	c.StartNode(harness.Spec{Name: "n1", Flags: []string{"--private", host, "--private-upstream", internal.URL}})
	g := c.StartGateway(harness.Spec{Name: "g1", Flags: []string{"--hook-secret-file", filepath.Join(files, "secret"), "--vanity-host", host}})
	c.WaitConverged()

	client := privacyClient{t: t, module: private, source: internal}
	send := func(remote bool, method, path, module string) (status int, body string) {
		req := client.request(method, g.URL(), strings.ReplaceAll(path, "{M}", module))
		req.Header.Set("Accept", "text/html")
		if remote {
			req.Header.Set("X-Forwarded-For", "192.0.2.1")
		}
		resp, err := g.Client().Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		return resp.StatusCode, string(text)
	}
	for _, path := range []string{"/{M}/@v/list", "/{M}/@v/v1.0.0.info", "/{M}/@v/v1.0.0.mod", "/{M}/@v/v1.0.0.zip"} {
		if status, body := send(false, http.MethodGet, path, private); status != http.StatusOK {
			t.Fatalf("%s: a local client got %d %s", path, status, body)
		}
	}
	for _, path := range []string{"/", "/-/search?q={M}", "/-/api/v1/modules?pattern={M}", "/-/api/v1/vulns", "/-/vulndb/index/modules.json", "/-/index/private"} {
		systest.Eventually(t, "a local client sees the module at "+path, func() bool {
			_, body := send(false, http.MethodGet, path, host)
			return strings.Contains(body, name)
		})
	}
	if status, body := send(true, http.MethodGet, "/{M}/@v/v1.0.0.zip", "example.com/public"); status != http.StatusOK {
		t.Errorf("a public module: got %d %s", status, body)
	}

	for route, paths := range privacyRoutes {
		method, plain, _ := strings.Cut(route, " ")
		if paths == nil {
			paths = []string{plain}
		}
		if plain == "/-/index" {
			paths = []string{plain + "?include=private", plain + "/private"}
		}
		for _, path := range paths {
			if method == http.MethodGet { // the others name the module in their body
				if _, body := send(true, method, path, host); strings.Contains(body, name) {
					t.Errorf("%s %s names the module: %.300s", method, path, body)
				}
			}
			status, body := send(true, method, path, private)
			if want, _ := send(true, method, path, missing); status != want {
				t.Errorf("%s %s: got %d for the module, but %d for one that does not exist", method, path, status, want)
			}
			if strings.Contains(body, "GO-2026-0001") || strings.Contains(body, "module "+private+"\n") || strings.HasPrefix(body, "PK") {
				t.Errorf("%s %s shows the module: %.300s", method, path, body)
			}
		}
	}
}

func TestGatewayBehindAProxyOrRunAsAServiceHasNoLocalClients(t *testing.T) {
	t.Parallel()
	const private = "corp.example/m"
	internal := upstreamtest.New(t)
	internal.Add(upstreamtest.Module{Path: private, Version: "v1.0.0"})
	grant := filepath.Join(writePrivateFiles(t, map[string]string{"tokens": "anyone - *\n"}), "tokens")
	service := "NOTIFY_SOCKET=" + filepath.Join(t.TempDir(), "notify")
	for name, tt := range map[string]struct {
		flags, env []string
		want       int
	}{
		"plain":                {want: http.StatusOK},
		"public URL":           {flags: []string{"--public-url", "https://go.example"}, want: http.StatusForbidden},
		"trusted proxies":      {flags: []string{"--trusted-proxies", "192.0.2.1"}, want: http.StatusForbidden},
		"system service":       {env: []string{service, "MANAGERPID="}, want: http.StatusForbidden},
		"user's service":       {env: []string{service, "MANAGERPID=1000"}, want: http.StatusOK},
		"service with a grant": {env: []string{service, "MANAGERPID="}, flags: []string{"--auth-file", grant}, want: http.StatusOK},
	} {
		if tt.env != nil && runtime.GOOS == "windows" {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := harness.NewCluster(t, "--upstream", internal.URL, "--sumdb", "off", "--private", private, "--private-upstream", internal.URL)
			p := c.StartServe(harness.Spec{Name: "n1", Flags: tt.flags, Env: tt.env})
			if status, text, err := systest.Get(p, private+"/@v/v1.0.0.mod"); status != tt.want {
				t.Errorf("got %d %s, %v; want %d", status, text, err, tt.want)
			}
		})
	}
}
