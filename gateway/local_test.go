package gateway_test

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

func isAlwaysLocal(*http.Request) bool { return true }
func isNeverLocal(*http.Request) bool  { return false }

func TestWithoutATokenFileEveryRouteTreatsARemoteClientLikeAnAnonymousOne(t *testing.T) {
	t.Parallel()
	const private = "git.example.com"
	learned := func() string { return private }
	guarded := fullGatewayWith(t, "anyone - *,!"+private+"\n", gateway.Config{Private: private})
	local := fullGatewayWith(t, "", gateway.Config{Private: private})
	for name, cfg := range map[string]gateway.Config{
		"own pattern":     {Private: private, IsLocal: isNeverLocal},
		"learned pattern": {NodesPrivate: learned, IsLocal: isNeverLocal},
	} {
		remote := fullGatewayWith(t, "", cfg)
		for _, route := range gateway.Routes() {
			for _, path := range examplesOf(route) {
				anonymous, got := do(guarded, route.Method, path), do(remote, route.Method, path)
				want, text := anonymous.StatusCode, body(t, got)
				if want == http.StatusUnauthorized { // no token would help
					want = http.StatusForbidden
				}
				if got.StatusCode != want || (want == http.StatusOK && text != body(t, anonymous)) {
					t.Errorf("%s: %s %s: got %d %q, want %d and what an anonymous client gets", name, route.Method, path, got.StatusCode, text, want)
				}
				if got.StatusCode == http.StatusOK && strings.Contains(text, secretModule) {
					t.Errorf("%s: %s names %s", name, path, secretModule)
				}
				if r := do(local, route.Method, path); route.Check == "read" && r.StatusCode != http.StatusOK {
					t.Errorf("%s: a local client got %d", path, r.StatusCode)
				}
			}
		}
	}
}

func TestRemoteClientGetsNoPrivateModuleUnderAnotherSpelling(t *testing.T) {
	t.Parallel()
	g := newGateway(t, gateway.Config{Private: "git.example.com/team", IsLocal: isNeverLocal})
	for _, path := range []string{"git.example.com/!team/m", "git.example.com/team.git/m"} {
		if r := do(g, http.MethodGet, "/"+path+"/@v/v1.0.0.zip"); r.StatusCode != http.StatusForbidden {
			t.Errorf("%s: got %d", path, r.StatusCode)
		}
	}
}

func TestRemoteClientGetsNothingPrivateBeforeTheGatewayHasThePatterns(t *testing.T) {
	t.Parallel()
	g := fullGatewayWith(t, "", gateway.Config{
		Settings:     oidctest.NewSettings(""),
		IsLocal:      isNeverLocal,
		AwaitPrivate: func(context.Context) error { return &cacheapi.Error{Reason: cacheapi.Busy} },
		Cache: cacheFunc(func(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
			return storedObject([]byte("v1.0.0\n"), cacheapi.Object{TTL: 1 << 60, Private: req.Target.Path == secretModule}), nil
		}),
	})
	for range 2 { // the second time from memory
		for path, want := range map[string]int{
			"/example.com/m/@v/v1.0.0.zip":        http.StatusOK,
			"/" + secretModule + "/@v/v1.0.0.zip": http.StatusForbidden,
			"/" + secretModule + "/@v/v1.0.0.mod": http.StatusForbidden,
			"/" + secretModule + "/@v/list":       http.StatusForbidden,
			"/-/index/private":                    http.StatusServiceUnavailable,
			"/-/api/v1/modules":                   http.StatusServiceUnavailable,
			"/":                                   http.StatusOK,
		} {
			r := do(g, http.MethodGet, path)
			if r.StatusCode != want || (want == http.StatusOK && strings.Contains(body(t, r), secretModule)) {
				t.Errorf("%s: got %d, want %d without the private name", path, r.StatusCode, want)
			}
		}
	}
}
