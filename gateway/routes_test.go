package gateway_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/gateway/api"
	"github.com/ringmod/ringmod/gateway/hook"
	"github.com/ringmod/ringmod/gateway/publish"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	"github.com/ringmod/ringmod/internal/testing/golden"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	secretModule = "git.example.com/secret"
	adminToken   = "admin-8vR3nLk0-7Hq"
)

// fullGateway enables every route and has only secretModule cached. adminToken may read and publish
// any module; teamToken may read only git.example.com/team and secretModule/docs.
func fullGateway(t *testing.T) http.Handler {
	t.Helper()
	const people = "sign-in oidc:https://issuer.test client=cli\npeople oidc:https://issuer.test * group=go\n"
	return fullGatewayWith(t, people+"admin "+adminToken+" * publish=*\nteam "+teamToken+" git.example.com/team,"+secretModule+"/docs publish=git.example.com/team\n", gateway.Config{})
}

// fullGatewayWith is like fullGateway, with the given token file, if any. It completes cfg.
func fullGatewayWith(t *testing.T, tokenFile string, cfg gateway.Config) http.Handler {
	t.Helper()
	write := func(content string) string {
		file := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	var file string
	if tokenFile != "" {
		file = write(tokenFile)
	}
	tokens, err := access.New(access.Config{File: file})
	if err != nil {
		t.Fatal(err)
	}
	secrets, err := hook.OpenSecrets(write("a-webhook-secret-3Xk9\n"), nil)
	if err != nil {
		t.Fatal(err)
	}
	visible, empty := http.HandlerFunc(listVisible), http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	cfg.Access, cfg.Sumdbs, cfg.VanityHosts = tokens, []string{"sum.golang.org"}, []string{"git.example.com"}
	if cfg.Cache == nil {
		cfg.Cache = cacheFunc(func(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
			if req.Target.Path != secretModule {
				return nil, &cacheapi.Error{Reason: cacheapi.NotFound}
			}
			return storedObject([]byte("v1.0.0\n"), cacheapi.Object{TTL: 1 << 60}), nil
		})
	}
	cfg.Index = func(context.Context, *ringmodv1.ModuleIndexRequest) (*ringmodv1.ModuleIndexResponse, error) {
		return &ringmodv1.ModuleIndexResponse{Versions: []*ringmodv1.IndexedVersion{{Version: secretModule + "@v1.0.0"}}}, nil
	}
	cfg.Handlers = map[string]http.Handler{
		"/-/api/v1/": http.HandlerFunc(listVisible), "/-/vulndb": http.HandlerFunc(listVisible), "/-/vulndb/": http.HandlerFunc(listVisible),
		"/": visible, "/-/": visible, "/-/m/": visible, "/-/search": visible, "/-/cluster": visible, "/-/security": visible, "/-/changes": visible,
		"/-/static/": empty, "/favicon.ico": empty, "/-/sign-in/": visible, "/-/sign-out": visible,
		"/-/hooks/push": hook.New(hook.Config{Secrets: secrets, Refresh: func(context.Context, refresh.Subject) error { return errors.New("unexpected refresh") }}),
		publish.Prefix: publish.New(publish.Config{Access: tokens, Send: func(context.Context, module.Version, io.ReaderAt, int64) (*ringmodv1.PublishResponse, error) {
			return &ringmodv1.PublishResponse{Outcome: ringmodv1.PublishOutcome_PUBLISH_OUTCOME_HELD}, nil
		}}),
	}
	return newGateway(t, cfg)
}

// listVisible writes the request path, followed by secretModule if the client may read it and by
// "admin" if the client is an admin.
func listVisible(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	fmt.Fprint(w, r.URL.Path)
	v := viewer.FromContext(r.Context())
	if v.CanRead(secretModule) {
		fmt.Fprint(w, " ", secretModule)
	}
	if v.Admin {
		fmt.Fprint(w, " admin")
	}
}

func TestMountedHandlerSeesThePathWithoutThePublicURLPrefix(t *testing.T) {
	t.Parallel()
	public, err := gatewayconfig.ParsePublicURL("https://example.com/go")
	if err != nil {
		t.Fatal(err)
	}
	h := http.HandlerFunc(listVisible)
	g := newGateway(t, gateway.Config{Cache: newFakeCache(t), PublicURL: public, Handlers: map[string]http.Handler{"/-/api/v1/": h, "/-/vulndb": h, "/-/vulndb/": h}})
	for _, path := range []string{"/-/api/v1/versions", "/-/vulndb", "/-/vulndb/index/db.json"} {
		for _, prefix := range []string{"", "/go"} {
			if got, want := body(t, do(g, http.MethodGet, prefix+path)), path+" "+secretModule+" admin"; got != want {
				t.Errorf("%s%s: got %q, want %q", prefix, path, got, want)
			}
		}
	}
}

// examplesOf returns the paths of requests for a route, whose own path may be a prefix or a pattern.
func examplesOf(route gateway.Route) []string {
	examples := map[string][]string{
		publish.Prefix:      {publish.Prefix + secretModule + "/@v/v1.0.0.zip"},
		"/-/api/v1/":        {"/-/api/v1/vulns"},
		"/-/static/":        {"/-/static/site.css"},
		"/-/sign-in/":       {"/-/sign-in/start"},
		"/-/m/":             {"/-/m/example.com/m@v1.0.0"},
		"/-/":               {"/-/", "/-/unknown"},
		"/-/vulndb/":        {"/-/vulndb/", "/-/vulndb/index/db.json"},
		"/-/age/DURATION":   {"/-/age/7d", "/-/age/36h/"},
		"/-/age/":           {"/-/age/7d/" + secretModule + "/@v/v1.0.0.zip", "/-/age/7d/cached-only/" + secretModule + "/@v/v1.0.0.mod", "/-/age/7d/sumdb/sum.golang.org/lookup/" + secretModule + "@v1.0.0"},
		"/PACKAGE?go-get=1": {"https://git.example.com/secret?go-get=1", "https://git.example.com/secret"},
		"/MODULE/@v/": {
			"/" + secretModule + "/@v/list", "/" + secretModule + "/@latest", "/" + secretModule + "/@v/main.info",
			"/" + secretModule + "/@v/v1.0.0.zip", "/cached-only/" + secretModule + "/@v/v1.0.0.mod",
			"/sumdb/sum.golang.org/lookup/" + secretModule + "@v1.0.0",
		},
	}
	if paths := examples[route.Path]; paths != nil {
		return paths
	}
	return []string{route.Path}
}

func TestEveryRouteEnforcesItsDeclaredAuthorization(t *testing.T) {
	t.Parallel()
	// adminToken comes first, so that its request loads the module into the memory cache.
	tokens := [...]string{adminToken, "", "an-unknown-token-0000", teamToken}
	statuses := map[string][len(tokens)]int{
		"public":    {200, 200, 200, 200},
		"optional":  {200, 200, 200, 200},
		"valid":     {200, 200, 401, 200},
		"read":      {200, 401, 401, 403},
		"enumerate": {200, 401, 401, 200},
		"publish":   {200, 401, 401, 403},
		"signature": {403, 403, 403, 403},
		"id-token":  {400, 400, 400, 400}, // no header replaces the body
	}
	g := fullGateway(t)
	for _, route := range gateway.Routes() {
		want, declared := statuses[route.Check]
		if !declared {
			t.Errorf("route %s declares no check that this test knows", route.Path)
			continue
		}
		for _, path := range examplesOf(route) {
			for i, token := range tokens {
				var header []string
				if token != "" {
					header = []string{"Authorization", "Bearer " + token}
				}
				r := do(g, route.Method, path, header...)
				text := body(t, r)
				if r.StatusCode != want[i] {
					t.Errorf("%s %s with token %q: got %d %q, want %d", route.Method, path, token, r.StatusCode, text, want[i])
				}
				if token != adminToken && r.StatusCode == http.StatusOK && strings.Contains(text, secretModule) {
					t.Errorf("%s with token %q names %s", path, token, secretModule)
				}
				if caching := r.Header.Get("Cache-Control"); route.Check != "public" && !strings.HasPrefix(caching, "private") && !strings.HasPrefix(caching, "no-") {
					t.Errorf("%s with token %q has Cache-Control %q", path, token, caching)
				}
			}
		}
	}
}

func TestVanityPageHidesAParentModuleThatTheClientMayNotRead(t *testing.T) {
	t.Parallel()
	g := fullGateway(t)
	for token, want := range map[string]int{adminToken: http.StatusOK, teamToken: http.StatusNotFound} {
		if r := do(g, http.MethodGet, "https://git.example.com/secret/docs", "Authorization", "Bearer "+token); r.StatusCode != want {
			t.Errorf("token %s: got %d, want %d", token, r.StatusCode, want)
		}
	}
}

func TestHandlerWithoutARouteIsRejected(t *testing.T) {
	t.Parallel()
	for _, path := range []string{"/-/undeclared", "/healthz"} {
		_, err := gateway.New(gateway.Config{Cache: newFakeCache(t), Handlers: map[string]http.Handler{path: http.NotFoundHandler()}})
		if err == nil || !strings.Contains(err.Error(), path) {
			t.Errorf("%s: got %v, want an error that names the path", path, err)
		}
	}
}

func TestGeneratedSectionsOfTheAPIReferenceAreCurrent(t *testing.T) {
	t.Parallel()
	const page = "../docs/reference/http-api.md"
	var routes, inventory strings.Builder
	for _, r := range slices.SortedFunc(slices.Values(gateway.Routes()), func(a, b gateway.Route) int { return strings.Compare(a.Pattern, b.Pattern) }) {
		if r.Doc == "" {
			t.Errorf("route %s has no doc", r.Path)
		}
		if r.Path == api.Prefix {
			r.Method = "GET, POST"
		}
		fmt.Fprintf(&routes, "|%s|`%s`|%s|%s|\n", r.Method, r.Pattern, r.Check, r.Doc)
	}
	for _, r := range api.Routes() {
		fmt.Fprintf(&inventory, "|%s|`%s`|%s|\n", r.Method, r.Path, r.Doc)
	}
	golden.CheckSection(t, page, "routes", "|Method|Path|Check|Description|\n|-|-|-|-|\n"+routes.String())
	golden.CheckSection(t, page, "inventory routes", "|Method|Path|Result|\n|-|-|-|\n"+inventory.String())
}
