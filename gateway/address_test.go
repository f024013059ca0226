package gateway_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
)

func publicURL(t *testing.T, text string) *url.URL {
	t.Helper()
	u, err := gatewayconfig.ParsePublicURL(text)
	if err != nil {
		t.Fatal(err)
	}
	return u
}

// A reverse proxy may keep or strip the path prefix, and health probes may bypass that proxy.
func TestRoutesWorkWithAndWithoutThePublicURLPrefix(t *testing.T) {
	t.Parallel()
	c := newFakeCache(t)
	c.serve(listName, []byte("v1.0.0\n"), cacheapi.Object{})
	hooks := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "hook") })
	g := newGateway(t, gateway.Config{Cache: c, Sumdbs: []string{"sum.golang.org"}, Hooks: hooks, PublicURL: publicURL(t, "https://tools.example.com/go")})
	for _, tt := range []struct {
		method, path string
		status       int
		text         string
	}{
		{"GET", "/go/golang.org/x/mod/@v/list", 200, "v1.0.0"},
		{"GET", "/go//golang.org/x/mod/@v/list", 200, "v1.0.0"},
		{"GET", "//go/golang.org/x/mod/@v/list", 200, "v1.0.0"},
		{"GET", "/golang.org/x/mod/@v/list", 200, "v1.0.0"},
		{"GET", "/go/cached-only/golang.org/x/mod/@v/list", 200, "v1.0.0"},
		{"GET", "/go/sumdb/sum.golang.org/supported", 200, ""},
		{"GET", "/go", 200, "GOPROXY=https://tools.example.com/go<"},
		{"GET", "/go/", 200, "GOPROXY=https://tools.example.com/go<"},
		{"GET", "/", 200, "GOPROXY=https://tools.example.com/go<"},
		{"GET", "/go/healthz", 200, "ok"},
		{"GET", "/healthz", 200, "ok"},
		{"POST", "/go/-/hooks/push", 200, "hook"},
		{"POST", "/-/hooks/push/", 200, "hook"},
		{"GET", "/gone/golang.org/x/mod/@v/list", 400, "/gone"},
	} {
		w := httptest.NewRecorder()
		r := httptest.NewRequest(tt.method, "http://10.0.0.7"+tt.path, nil)
		r.Header.Set("X-Forwarded-Host", "evil.example.com")
		g.ServeHTTP(w, r)
		if w.Code != tt.status || !strings.Contains(w.Body.String(), tt.text) {
			t.Errorf("%s %s: got %d %q, want %d with %q", tt.method, tt.path, w.Code, w.Body, tt.status, tt.text)
		}
	}
}

// The status must not be 404, which would make the go command bypass the proxy. The response must
// not be cacheable, or the error would persist after the configuration is fixed.
func TestUnknownPrefixReturns400AndSuggestsPublicURL(t *testing.T) {
	t.Parallel()
	c := newFakeCache(t)
	g := newGateway(t, gateway.Config{Cache: c, Sumdbs: []string{"sum.golang.org"}})
	for path, want := range map[string]string{
		"/go/golang.org/x/mod/@v/list":             "https://gw.example.com/go,",
		"/go/golang.org/x/mod/@v/v0.20.0.zip":      "https://gw.example.com/go,",
		"/go/golang.org/x/mod/@latest":             "https://gw.example.com/go,",
		"/go/cached-only/golang.org/x/mod/@v/list": "https://gw.example.com/go,",
		"/go/sumdb/sum.golang.org/supported":       "https://gw.example.com/go,",
		"/api/v1/goproxy/golang.org/x/mod/@v/list": "https://gw.example.com/api/v1/goproxy,",
		"/go/healthz":        "https://gw.example.com/go,",
		"/go/":               "https://gw.example.com/go,",
		"/nodot/mod/@v/list": "",
		"/golang.org/x/mod":  "",
		"/a/b/c/d/e/f/g/h/i/golang.org/x/mod/@v/list":   "",
		"/cached-only/cached-only/golang.org/x/@v/list": "",
	} {
		r := do(g, http.MethodGet, "http://gw.example.com"+path)
		got := body(t, r)
		if want == "" {
			if strings.Contains(got, "--public-url") {
				t.Errorf("%s: got %q", path, got)
			}
			continue
		}
		if r.StatusCode != http.StatusBadRequest || !strings.Contains(got, want+" set --public-url") {
			t.Errorf("%s: got %d %q, want 400 with %q", path, r.StatusCode, got, want)
		}
		checkHeaders(t, r, "Cache-Control", "no-store")
	}
	if r := do(g, http.MethodPost, "http://gw.example.com/go/-/hooks/push"); r.StatusCode != http.StatusBadRequest {
		t.Errorf("a hook below a prefix: got %d, want 400", r.StatusCode)
	}
	if reqs := c.requests(); len(reqs) > 0 {
		t.Errorf("unexpected cache requests: %v", reqs)
	}
}

func TestSetupPageUsesForwardedHeadersOnlyIfValid(t *testing.T) {
	t.Parallel()
	g := newGateway(t, gateway.Config{})
	for _, tt := range []struct {
		header []string
		want   string
	}{
		{nil, "GOPROXY=http://gw.internal:8080<"},
		{[]string{"X-Forwarded-Proto", "https"}, "GOPROXY=https://gw.internal:8080<"},
		{[]string{"X-Forwarded-Proto", "https, http", "X-Forwarded-Host", "go.example.com, gw.internal"}, "GOPROXY=https://go.example.com<"},
		{[]string{"X-Forwarded-Prefix", "/go/"}, "GOPROXY=http://gw.internal:8080/go<"},
		{[]string{"X-Forwarded-Proto", "javascript", "X-Forwarded-Host", `x"><script>`, "X-Forwarded-Prefix", "/;rm -rf"}, "GOPROXY=http://gw.internal:8080<"},
	} {
		if got := body(t, do(g, http.MethodGet, "http://gw.internal:8080/", tt.header...)); !strings.Contains(got, tt.want) {
			t.Errorf("%q: got %s, want %q", tt.header, got, tt.want)
		}
	}
}

func TestSetupPageShowsDockerHostOnlyForLoopback(t *testing.T) {
	t.Parallel()
	g := newGateway(t, gateway.Config{})
	for host, want := range map[string]string{
		"127.0.0.1:8080": "GOPROXY=http://host.docker.internal:8080<",
		"localhost:8080": "GOPROXY=http://host.docker.internal:8080<",
		"[::1]":          "GOPROXY=http://host.docker.internal<",
		"gw.example.com": "",
	} {
		got := body(t, do(g, http.MethodGet, "http://"+host+"/"))
		if !strings.Contains(got, want) || want == "" && strings.Contains(got, "docker") {
			t.Errorf("%s: got %s, want %q", host, got, want)
		}
	}
}

func TestStatus401OverHTTPExplainsThatTokensNeedHTTPS(t *testing.T) {
	t.Parallel()
	g := gatewayWithTokens(t, newFakeCache(t), nil)
	for _, scheme := range []string{"http", "https"} {
		got := body(t, do(g, http.MethodGet, scheme+"://gw.example.com/git.example.com/other/@v/v1.0.0.mod"))
		if strings.Contains(got, "needs --tls-cert") != (scheme == "http") || len(got) > 648 {
			t.Errorf("over %s: got %q", scheme, got)
		}
	}
}
