package home

import (
	"context"
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/gateway/setup"
	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/gateway/webui/refusal"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/policy"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

type (
	request  = ringmodv1.ListModulesRequest
	response = ringmodv1.ListModulesResponse
)

type inventoryFunc func(context.Context, *request) (*response, error)

func (f inventoryFunc) ListModules(ctx context.Context, req *request) (coverage.Result[*response], error) {
	resp, err := f(ctx, req)
	return coverage.Of(resp), err
}

// storing returns an inventory of sorted paths. Those on git.example.com are private.
func storing(paths ...string) inventoryFunc {
	return func(ctx context.Context, req *request) (*response, error) {
		resp := &response{}
		for _, p := range paths {
			private := strings.HasPrefix(p, "git.example.com/")
			if !viewer.FromContext(ctx).CanRead(p) || p < req.GetPageToken() || !strings.Contains(p, req.GetSearch()) || req.GetPrivate() && !private ||
				req.GetPattern() != "" && !module.MatchPrefixPatterns(req.GetPattern(), p) {
				continue
			}
			if len(resp.Modules) == int(req.GetPageSize()) {
				resp.NextPageToken = p
				break
			}
			resp.Modules = append(resp.Modules, &ringmodv1.InventoryModule{Module: p, Private: private, Latest: "v1.0.0", Versions: 1})
		}
		return resp, nil
	}
}

func config(inventory inventoryFunc) Config {
	allow := func(_ context.Context, q engine.Query) ([]policy.Decision, error) {
		return make([]policy.Decision, len(q.Versions)), nil
	}
	return Config{Inventory: inventory, Refusals: refusal.Checker{Purges: purge.NewSet(), Decide: allow}, VulnDB: func() bool { return true }, Site: page.NewSite(page.Config{Tokens: func(*http.Request) bool { return true }, Base: func(*http.Request) string { return "/go" }})}
}

func member() viewer.Viewer { return viewer.Viewer{Name: "ada", Read: []patterns.Set{{Include: "*"}}} }

func anonymous() viewer.Viewer {
	return viewer.Viewer{Read: []patterns.Set{{Include: "*", Exclude: "git.example.com"}}}
}

func get(h http.Handler, v viewer.Viewer, target, accept string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(http.MethodGet, target, nil), httptest.NewRecorder()
	r.Header.Set("Accept", accept)
	info := setup.Info{
		Address: setup.Address{Scheme: "https", Host: "tools.example.com", Path: "/go"}, Tokens: true,
		Private: setup.VisiblePatterns("git.example.com", v), Upstreams: []string{"https://up.example.com"},
		Cluster: true, Regions: []setup.Region{{Name: "eu-west", Nodes: 3, Up: 2}},
		Health: &ringmodv1.Health{Verdict: ringmodv1.HealthVerdict_HEALTH_VERDICT_DEGRADED, Reasons: []*ringmodv1.HealthReason{{Text: "<down>"}}},
	}
	h.ServeHTTP(w, r.WithContext(setup.NewContext(viewer.NewContext(r.Context(), v), info)))
	return w
}

// listed returns the modules that a page links to.
func listed(w *httptest.ResponseRecorder) (paths []string) {
	for _, m := range regexp.MustCompile(`href="/go/-/m/([^"@]+)"`).FindAllStringSubmatch(w.Body.String(), -1) {
		paths = append(paths, m[1])
	}
	return paths
}

func TestHomeShowsSetupAndModulesForTheViewer(t *testing.T) {
	t.Parallel()
	h := New(config(storing("example.com/a", "git.example.com/b")))
	w := get(h, member(), "/", "text/html")
	for _, want := range []string{
		"GOPROXY=https://tools.example.com/go<", "machine tools.example.com login", "GONOSUMDB=git.example.com,$(",
		"govulncheck -db https://tools.example.com/go/-/vulndb ", "https://up.example.com", "eu-west", "health degraded", "&lt;down&gt;",
	} {
		if !strings.Contains(w.Body.String(), want) {
			t.Errorf("no %q in %s", want, w.Body)
		}
	}
	if got := listed(w); !slices.Equal(got, []string{"git.example.com/b"}) {
		t.Errorf("signed in: got %q, want the private module", got)
	}
	if w := get(h, anonymous(), "/", "text/html"); !slices.Equal(listed(w), []string{"example.com/a"}) || strings.Contains(w.Body.String(), "git.example.com") {
		t.Errorf("anonymous: got %s, want only the public module", w.Body)
	}
}

func TestHomeSucceedsWithoutNodesAndProbesQueryNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		queries := 0
		h := New(config(func(ctx context.Context, _ *request) (*response, error) {
			queries++
			<-ctx.Done()
			return nil, ctx.Err()
		}))
		if w := get(h, member(), "/", "*/*"); w.Code != http.StatusOK || queries != 0 {
			t.Errorf("probe: got %d after %d queries", w.Code, queries)
		}
		if w := get(h, member(), "/", "text/html"); w.Code != http.StatusOK || !strings.Contains(w.Body.String(), "notice warn") {
			t.Errorf("browser: got %d %s", w.Code, w.Body)
		}
	})
}

func TestSignInChallengesAndThenRedirectsLocally(t *testing.T) {
	t.Parallel()
	h := New(config(storing()))
	w := get(h, anonymous(), "/?sign-in=%2F-%2Fcluster", "text/html")
	if w.Code != http.StatusUnauthorized || !strings.HasPrefix(w.Header().Get("WWW-Authenticate"), "Basic ") || !strings.Contains(w.Body.String(), `"/go/?sign-in=%2F-%2Fcluster"`) {
		t.Errorf("got %d %v %s", w.Code, w.Header(), w.Body)
	}
	for next, want := range map[string]string{
		"/-/m/example.com/a@v1.0.0?tab=source": "/go/-/m/example.com/a@v1.0.0?tab=source",
		"":                                     "/go/", "https://example.net/": "/go/", "//example.net": "/go/", `/\example.net`: "/go/", "/?sign-in=/": "/go/",
		"/-/../../other": "/go/", "/-/%2e%2e/%2e%2e/other": "/go/", `/-/..\..\admin`: "/go/", "/-/a\r\nX: y": "/go/",
	} {
		if w := get(h, member(), "/?sign-in="+url.QueryEscape(next), ""); w.Code != http.StatusSeeOther || w.Header().Get("Location") != want {
			t.Errorf("%q: got %d to %q, want %q", next, w.Code, w.Header().Get("Location"), want)
		}
	}
}

func TestSearchOpensWhatTheQueryNames(t *testing.T) {
	t.Parallel()
	h := NewSearch(config(storing("example.com/go-redis", "git.example.com/secret", "github.com/a/b", "github.com/a/b/v2", "github.com/a/c")))
	for text, want := range map[string]string{
		" github.com/a/c ":                                "/m/github.com/a/c",
		`"github.com/a/b/v2/x/y"`:                         "/m/github.com/a/b/v2/x/y",
		"github.com/a/b@v1.2.3":                           "/m/github.com/a/b@v1.2.3",
		"github.com/a/b/x@v1.2.3":                         "/m/github.com/a/b@v1.2.3/x",
		"github.com/a/b v1.2.3 // indirect":               "/m/github.com/a/b@v1.2.3",
		"go get github.com/a/b@latest":                    "/m/github.com/a/b",
		"https://pkg.go.dev/github.com/a/b@v1.2.3/x#Y":    "/m/github.com/a/b@v1.2.3/x",
		"https://github.com/a/b/blob/main/x.go":           "/m/github.com/a/b",
		"git@github.com:a/b.git":                          "/m/github.com/a/b",
		"https://tools.example.com/go/-/m/github.com/a/b": "/m/github.com/a/b",
		"cve-2024-1234":                                   "/security?id=CVE-2024-1234",
		"ghsa-ABCD-2345-wxyz":                             "/security?id=GHSA-abcd-2345-wxyz",
		"https://pkg.go.dev/vuln/GO-2024-0001":            "/security?id=GO-2024-0001",
		// These are listed, or absent.
		"": "", "go-redis": "", "github.com/a/b": "", "github.com/a/c/...": "", "git.example.com/secret/x": "", "\xff<script>": "",
	} {
		w := get(h, anonymous(), "/-/search?q="+url.QueryEscape(text), "")
		if got := strings.TrimPrefix(w.Header().Get("Location"), "/go/-"); got != want || want == "" && w.Code != http.StatusOK || strings.Contains(w.Body.String(), "<script>") {
			t.Errorf("%q: got %d to %q, want %q", text, w.Code, got, want)
		}
	}
}

func TestSearchPagesListEveryMatchOnce(t *testing.T) {
	t.Parallel()
	var want, got []string
	for i := range 2*pageSize + 1 {
		want = append(want, fmt.Sprintf("git.example.com/lib%03d", i))
	}
	h := NewSearch(config(storing(slices.Concat([]string{"example.com/lib"}, want, []string{"git.example.com/other"})...)))
	nextLink := regexp.MustCompile(`rel="next" href="/go([^"]+)"`)
	for next := []string{"", "/-/search?q=lib&private=1"}; next != nil && len(got) <= len(want); {
		w := get(h, member(), html.UnescapeString(next[1]), "")
		got, next = append(got, listed(w)...), nextLink.FindStringSubmatch(w.Body.String())
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSearchReportsPartialResultsAndErrors(t *testing.T) {
	t.Parallel()
	for code, want := range map[codes.Code]int{codes.OK: 200, codes.InvalidArgument: 400, codes.Unavailable: 503, codes.Unimplemented: 503, codes.DeadlineExceeded: 503} {
		w := get(NewSearch(config(func(context.Context, *request) (*response, error) {
			return &response{Coverage: &ringmodv1.Coverage{Partial: true}}, status.Error(code, "cause")
		})), member(), "/-/search", "")
		if w.Code != want || strings.Contains(w.Body.String(), "notice warn") != (code == codes.OK) {
			t.Errorf("%v: got %d %s, want %d", code, w.Code, w.Body, want)
		}
	}
	if w := get(NewSearch(config(nil)), member(), "/-/search?q="+strings.Repeat("a", maxQuery+1), ""); w.Code != http.StatusBadRequest {
		t.Errorf("long query: got %d, want 400", w.Code)
	}
}

func FuzzQueryIsSafeInACommand(f *testing.F) {
	for _, seed := range []string{"a.b/c@v1.0.0/d", "go get a.b/c@main", "https://pkg.go.dev/a.b/c?x#y", "GO-2024-1", "a.b/c@v1.0.0/$(x)", "/-/m/a.b/"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		q := parseQuery(text)
		if q.isPath && module.CheckImportPath(q.text) != nil || module.CanonicalVersion(q.version) != q.version {
			t.Errorf("%q: got %+v", text, q)
		}
	})
}
