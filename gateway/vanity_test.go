package gateway_test

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

func TestParseVanityHostNormalizesOrRejectsInput(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"go.example.com": "go.example.com", "Go.Example.com/": "go.example.com", "https://go.example.com": "go.example.com",
		"go.example.com/lib": "", "go.example.com:443": "", "*.example.com": "", "localhost": "", "": "",
	} {
		if got, err := gateway.ParseVanityHost(text); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: got %q, %v, want %q", text, got, err, want)
		}
	}
}

// vanityCache has go.example.com/lib and go.example.com/Up cached, can fetch go.example.com/new,
// and reports an upstream failure for go.example.com/lib/pkg and go.example.com/away.
func vanityCache(t *testing.T) *fakeCache {
	t.Helper()
	c := newFakeCache(t)
	for _, name := range []string{"go.example.com/lib", "go.example.com/!up"} {
		c.serve(name+"/@v/list", []byte("v1.0.0\n"), cacheapi.Object{})
	}
	c.on("go.example.com/new/@v/list", func(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
		if req.Mode == cacheapi.OnlyIfCached {
			return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
		}
		return storedObject([]byte("v0.1.0\n"), cacheapi.Object{Source: cacheapi.Upstream}), nil
	})
	for _, name := range []string{"go.example.com", "go.example.com/typo", "go.example.com/healthz", "go.example.com/favicon.ico"} {
		c.fail(name+"/@v/list", &cacheapi.Error{Reason: cacheapi.NotFound, Text: "there is none"})
	}
	for _, name := range []string{"go.example.com/lib/pkg", "go.example.com/away"} {
		c.fail(name+"/@v/list", &cacheapi.Error{Reason: cacheapi.Broken, Source: "direct", Text: "host is down"})
	}
	return c
}

func TestVanityHostServesGoImportTagsOnlyForModulesThatExist(t *testing.T) {
	t.Parallel()
	ours := func(pseudonym string) bool { return pseudonym == "ringmod-n1-x" }
	g := newGateway(t, gateway.Config{Cache: vanityCache(t), VanityHosts: []string{"go.example.com"}, Ours: ours})
	proxied := newGateway(t, gateway.Config{
		Cache: vanityCache(t), VanityHosts: []string{"go.example.com"}, PublicURL: publicURL(t, "https://tools.example.com/go"),
	})
	const tag = `<meta name="go-import" content="`
	for _, tt := range []struct {
		name    string
		handler http.Handler
		url     string
		header  []string
		status  int
		text    string
	}{
		{"a module", g, "http://go.example.com/lib?go-get=1", nil, 200, tag + `go.example.com/lib mod https://go.example.com">`},
		{"capitals", g, "http://GO.example.com/Up?go-get=1", nil, 200, tag + `go.example.com/Up mod https://go.example.com">`},
		{"another port", g, "http://go.example.com:8443/lib/?go-get=1", nil, 200, tag + `go.example.com/lib mod https://go.example.com:8443">`},
		{"a proxy that rewrites Host", g, "http://10.0.0.1/lib?go-get=1", []string{"X-Forwarded-Host", "go.example.com"}, 200, tag + `go.example.com/lib mod https://go.example.com">`},
		{"--public-url", proxied, "http://go.example.com/lib?go-get=1", nil, 200, tag + `go.example.com/lib mod https://tools.example.com/go">`},
		{"a module that is not cached", g, "http://go.example.com/new?go-get=1", nil, 200, tag + `go.example.com/new mod`},
		{"a package while its repository is down", g, "http://go.example.com/lib/pkg?go-get=1", nil, 404, "in module go.example.com/lib"},
		{"a nonexistent module", g, "http://go.example.com/typo?go-get=1", nil, 404, "there is none"},
		{"an invalid module path", g, "http://go.example.com/lib/v1?go-get=1", nil, 404, "invalid module path"},
		{"a module whose upstream is down", g, "http://go.example.com/away?go-get=1", nil, 502, "host is down"},
		{"the host alone", g, "http://go.example.com/?go-get=1", nil, 404, "there is none"},
		{"a gateway route with go-get=1", g, "http://go.example.com/healthz?go-get=1", nil, 404, "there is none"},
		{"a node that looks for the repository", g, "http://go.example.com/lib?go-get=1", []string{"Via", "1.1 ringmod-n1-x"}, 502, "points to this cluster"},
		{"another host", g, "http://other.example.com/lib?go-get=1", nil, 400, "--public-url"},
		{"a browser", g, "http://go.example.com/lib/pkg", nil, 200, "go get go.example.com/lib/pkg"},
		{"a browser at an unknown path", g, "http://go.example.com/typo", nil, 404, "no cached module"},
		{"a GOPROXY request", g, "http://go.example.com/go.example.com/lib/@v/list", nil, 200, "v1.0.0"},
		{"a probe", g, "http://go.example.com/healthz", nil, 200, "ok"},
		{"the gateway's page", g, "http://go.example.com/", nil, 200, "go env -w GOPROXY"},
	} {
		r := do(tt.handler, http.MethodGet, tt.url, tt.header...)
		if got := body(t, r); r.StatusCode != tt.status || !strings.Contains(got, tt.text) || r.StatusCode >= 400 && strings.Contains(got, tag) {
			t.Errorf("%s: got %d %q, want %d with %q", tt.name, r.StatusCode, got, tt.status, tt.text)
		}
	}
}

func TestVanityHostReturns401WithoutAToken(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(file, []byte("team "+teamToken+" go.example.com\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	readers, err := access.New(access.Config{File: file})
	if err != nil {
		t.Fatal(err)
	}
	g := newGateway(t, gateway.Config{Cache: vanityCache(t), VanityHosts: []string{"go.example.com"}, Access: readers})
	for _, path := range []string{"/lib?go-get=1", "/typo?go-get=1", "/lib"} {
		r := do(g, http.MethodGet, "http://go.example.com"+path)
		if got := body(t, r); r.StatusCode != http.StatusUnauthorized || !strings.Contains(got, "machine go.example.com login token") {
			t.Errorf("%s: got %d %q, want 401", path, r.StatusCode, got)
		}
		r = do(g, http.MethodGet, "http://go.example.com"+path, "Authorization", "Bearer "+teamToken)
		if want := map[bool]int{true: 404, false: 200}[strings.Contains(path, "typo")]; r.StatusCode != want {
			t.Errorf("%s with a token: got %d, want %d", path, r.StatusCode, want)
		}
	}
}
