package gateway_test

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// withPrivate makes gateway.test private on the gateway alone, and nodes.test on the nodes.
func withPrivate(cfg gateway.Config) gateway.Config {
	cfg.Private, cfg.NodesPrivate = "gateway.test", func() string { return "nodes.test" }
	return cfg
}

func TestClientsPrivateModuleIsFetchedOnlyIfItIsPrivateOnTheNodes(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		path, private string
		want          cacheapi.Mode
	}{
		{"nodes.test/m", "true", cacheapi.AllowFill},
		{"nodes.test/m", "", cacheapi.OnlyIfCached},
		{"gateway.test/m", "true", cacheapi.OnlyIfCached},
		{"public.test/m", "true", cacheapi.OnlyIfCached},
	} {
		f, name := newFakeCache(t), tt.path+"/@v/v1.0.0.mod"
		f.serve(name, []byte("module m\n"), cacheapi.Object{})
		g := newGateway(t, withPrivate(gateway.Config{Cache: f}))
		body(t, do(g, http.MethodGet, "/"+name, "Disable-Module-Fetch", "true", privacy.Header, tt.private))
		if got := f.requests(); len(got) != 1 || got[0].Mode != tt.want {
			t.Errorf("%+v: got the requests %+v", tt, got)
		}
	}
}

func TestOnlyAConfirmedAbsenceIsCachedAndOnlyAPublicOneIsShared(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		path string
		err  cacheapi.Error
		want string
	}{
		{"public.test/m", cacheapi.Error{Reason: cacheapi.NotFound, RetryAfter: time.Hour}, "public, max-age=60"},
		{"public.test/m", cacheapi.Error{Reason: cacheapi.NotFound, Assumed: true}, "no-store"},
		{"gateway.test/m", cacheapi.Error{Reason: cacheapi.NotFound}, "private, max-age=60"},
		{"nodes.test/m", cacheapi.Error{Reason: cacheapi.NotFound}, "private, max-age=60"},
		{"nodes.test/m", cacheapi.Error{Reason: cacheapi.Broken}, "no-store"},
	} {
		f, name := newFakeCache(t), tt.path+"/@v/v1.0.0.mod"
		f.fail(name, &tt.err)
		checkHeaders(t, do(newGateway(t, withPrivate(gateway.Config{Cache: f})), http.MethodGet, "/"+name), "Cache-Control", tt.want)
	}
}

func TestIndexListsPrivateModulesOnlyOnRequest(t *testing.T) {
	t.Parallel()
	for path, private := range map[string]bool{"public.test/m": false, "gateway.test/m": true, "nodes.test/m": true} {
		g := newGateway(t, withPrivate(gateway.Config{Index: func(context.Context, *ringmodv1.ModuleIndexRequest) (*ringmodv1.ModuleIndexResponse, error) {
			return &ringmodv1.ModuleIndexResponse{Versions: []*ringmodv1.IndexedVersion{{Version: path + "@v1.0.0"}}}, nil
		}}))
		for route, want := range map[string]bool{"/-/index": !private, "/-/index/private": true} {
			if got := body(t, do(g, http.MethodGet, route)); strings.Contains(got, path) != want {
				t.Errorf("%s with %s: got %q", route, path, got)
			}
		}
	}
}
