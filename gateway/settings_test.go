package gateway_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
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
