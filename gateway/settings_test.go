package gateway_test

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

func TestNoModuleIsServedBeforeTheSettingsAreKnown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, "")
		c.get("", privateFile, 200)
		c.settings.Unknown.Store(true)
		for _, path := range []string{privateFile, "/-/age/7d" + publicFile, "/-/api/v1/modules", "/-/index", "/-/vulndb", "/-/sign-in/client", "/-/sign-in/start"} {
			c.get("", path, 503)
		}
		c.publish("", 503)
		for path, want := range map[string]time.Duration{"/": 2 * time.Second, "/-/search": 2 * time.Second, "/healthz": 0, "/readyz": 0, "/-/static/a": 0} {
			start := time.Now()
			if got := c.get("", path, 200); strings.Contains(got, "git.example.com") || time.Since(start) != want {
				t.Errorf("%s: got %.80q after %v", path, got, time.Since(start))
			}
		}
		c.request(http.MethodPost, "", "/-/hooks/push", 404)
	})
}

func TestClusterTokensCanAppearAndDisappear(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, "")
		for _, tt := range []struct {
			tokens, caching    string
			anonymous, publish int
		}{
			{"", "public", 200, 403},
			{"syntax of a later release", "no-store", 401, 401},
			{"ci " + adminToken + " * publish=*", "private", 401, 200},
			{"syntax of a later release", "private", 401, 200},
			{"", "public", 200, 403},
		} {
			c.settings.SetTokens(tt.tokens)
			c.get("", publicFile, tt.anonymous)
			c.publish(adminToken, tt.publish)
			if got := do(c.gateway, http.MethodGet, publicFile, "Authorization", "Bearer "+adminToken).Header.Get("Cache-Control"); !strings.HasPrefix(got, tt.caching) {
				t.Errorf("%+v: got Cache-Control %q", tt, got)
			}
			if got := strings.Contains(c.get("", "/", 200), ".netrc"); got != (tt.tokens != "") {
				t.Errorf("%+v: the home page asks for a token: %v", tt, got)
			}
			if s := c.tokens.Status(); (s.GetDigest() == "") != (tt.tokens == "") || (s.GetError() != "") != strings.HasPrefix(tt.tokens, "syntax") {
				t.Errorf("%+v: got the status %v", tt, s)
			}
		}
	})
}

func TestPrivateModulesNeedConfirmedSettings(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, "ci "+adminToken+" * publish=*")
		c.get(adminToken, privateFile, 200) // it is now in memory
		c.settings.Unconfirmed.Store(true)
		for _, path := range []string{
			privateFile, "/cached-only" + privateFile, "/" + secretModule + "/@v/list", "/" + secretModule + "/@v/v1.0.0.zip",
			"/-/api/v1/modules", "/-/index/private", "/-/search",
		} {
			c.get(adminToken, path, 503)
		}
		c.publish(adminToken, 503)
		c.get("", privateFile, 401) // as for a public module, so that it does not reveal the patterns
		start := time.Now()
		c.get(adminToken, publicFile, 200)
		for method, path := range map[string]string{http.MethodGet: "/-/vulndb", http.MethodPost: "/-/api/v1/vulns"} {
			if got := c.request(method, adminToken, path, 200); strings.Contains(got, secretModule) {
				t.Errorf("%s: got %q", path, got)
			}
		}
		if waited := time.Since(start); waited > 0 {
			t.Errorf("requests about public modules waited for %v", waited)
		}
		c.settings.Unconfirmed.Store(false)
		if got := c.get(adminToken, "/-/vulndb", 200); !strings.Contains(got, secretModule) {
			t.Errorf("with confirmed settings: got %q", got)
		}
	})
}

func TestWaitingRequestIsAuthorizedAgainBeforeItGetsAPrivateFile(t *testing.T) {
	t.Parallel()
	const other = "other other-0123456789abcdef *\n"
	for _, file := range []string{"v1.0.0.mod", "v1.0.0.zip", "v1.0.1.zip", "list"} {
		for name, tt := range map[string]struct {
			meanwhile func(*oidctest.Settings)
			want      int
		}{
			"revoked":          {func(s *oidctest.Settings) { s.SetTokens(other) }, 401},
			"unrelated change": {func(s *oidctest.Settings) { s.SetTokens(s.Snapshot().Tokens + other) }, 200},
			"expired":          {func(s *oidctest.Settings) { s.Unconfirmed.Store(true) }, 503},
		} {
			synctest.Test(t, func(t *testing.T) {
				settings := oidctest.NewSettings("ci " + adminToken + " *\n")
				tokens, err := access.New(access.Config{Settings: settings})
				if err != nil {
					t.Fatal(err)
				}
				// Only the node knows that the module is private.
				g, err := gateway.New(gateway.Config{Access: tokens, Settings: settings, Cache: cacheFunc(func(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
					tt.meanwhile(settings)
					body := []byte("v1.0.0\n")
					if req.Target.Version == "v1.0.1" {
						body = make([]byte, cacheapi.MaxSmallZip+1)
					}
					return storedObject(body, cacheapi.Object{Private: true}), nil
				})})
				if err != nil {
					t.Fatal(err)
				}
				defer g.Close()
				if got := do(g, http.MethodGet, "/"+secretModule+"/@v/"+file, "Authorization", "Bearer "+adminToken).StatusCode; got != tt.want {
					t.Errorf("%s, %s: got %d, want %d", file, name, got, tt.want)
				}
			})
		}
	}
}
