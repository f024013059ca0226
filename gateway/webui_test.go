package gateway_test

import (
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/gateway/setup"
	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
)

func withUI(h http.HandlerFunc) map[string]http.Handler {
	return map[string]http.Handler{"/": h, "/-/": h, "/-/m/": h, "/-/cluster": h, "/-/static/": h}
}

func TestOnlyTheSetupPageIsServedWhenTheWebUIIsDisabled(t *testing.T) {
	t.Parallel()
	g := newGateway(t, gateway.Config{Private: "git.example.com,*.corp.example.com"})
	if got := body(t, do(g, http.MethodGet, "/")); !strings.Contains(got, "GONOSUMDB=git.example.com,*.corp.example.com") {
		t.Errorf("got %s, want the private patterns", got)
	}
	for _, path := range []string{"/-/search", "/-/cluster", "/-/security", "/-/changes", "/-/m/example.com/m@v1.0.0", "/-/static/site.css", "/favicon.ico", "/-/", "/-/unknown"} {
		if r := do(g, http.MethodGet, path); r.StatusCode != http.StatusNotFound {
			t.Errorf("%s: got %d, want 404", path, r.StatusCode)
		}
	}
}

func TestMistypedAgePrefixReturns400InsteadOf404(t *testing.T) {
	t.Parallel()
	g := newGateway(t, gateway.Config{Handlers: withUI(http.NotFound)})
	for _, path := range []string{"/-/ages/7d/example.com/m/@v/list", "/-/ages/7d/example.com/m/@latest", "/-/ages/7d/sumdb/sum.golang.org/supported"} {
		if r := do(g, http.MethodGet, path); r.StatusCode != http.StatusBadRequest {
			t.Errorf("%s: got %d, want 400", path, r.StatusCode)
		}
	}
}

func TestUIHandlersGetTheURLPrefixSeparatelyFromThePath(t *testing.T) {
	t.Parallel()
	handlers := withUI(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, setup.FromContext(r.Context()).Address.Path, " ", r.URL.Path)
	})
	public, err := gatewayconfig.ParsePublicURL("https://example.com/go")
	if err != nil {
		t.Fatal(err)
	}
	configured, forwarded := newGateway(t, gateway.Config{Handlers: handlers, PublicURL: public}), newGateway(t, gateway.Config{Handlers: handlers})
	for _, path := range []string{"/", "/-/cluster", "/-/unknown"} {
		for _, r := range []*response{do(configured, http.MethodGet, "/go"+path, "X-Forwarded-Prefix", "/other"), do(forwarded, http.MethodGet, path, "X-Forwarded-Prefix", "//go/")} {
			if got, want := body(t, r), "/go "+path; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
	}
}

func TestWebUIErrorsAreNotCountedAsGatewayFailures(t *testing.T) {
	t.Parallel()
	g := newGateway(t, gateway.Config{Handlers: withUI(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })})
	if r := do(g, http.MethodGet, "/-/cluster"); r.StatusCode != http.StatusServiceUnavailable || g.Tally() != (gateway.Tally{}) {
		t.Errorf("got %d and %+v", r.StatusCode, g.Tally())
	}
}

func TestAccessLogOmitsUIPollsAndAssetsButNotModulePages(t *testing.T) {
	t.Parallel()
	logger, lines := captureLog(slog.LevelInfo)
	g := newGateway(t, gateway.Config{Logger: logger, Handlers: withUI(listVisible)})
	for _, path := range []string{"/", "/-/cluster", "/-/static/site.css", "/-/m/example.com/m"} {
		do(g, http.MethodGet, path, "Ringmod-Live", "1")
	}
	do(g, http.MethodGet, "/-/cluster")
	if got := lines(); strings.Count(got, `"path"`) != 2 || !strings.Contains(got, "/-/m/") || !strings.Contains(got, "/-/cluster") {
		t.Errorf("got %s", got)
	}
}

func TestOverloadedWebUIReturns503ExceptForTheHomePage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		g := newGateway(t, gateway.Config{Handlers: withUI(func(w http.ResponseWriter, r *http.Request) {
			<-release
			listVisible(w, r)
		})})
		for range gateway.MaxPages {
			go do(g, http.MethodGet, "/-/cluster")
		}
		synctest.Wait()
		if r := do(g, http.MethodGet, "/-/cluster"); r.StatusCode != http.StatusServiceUnavailable || r.Header.Get("Retry-After") == "" {
			t.Errorf("page: got %d %v", r.StatusCode, r.Header)
		}
		if r := do(g, http.MethodGet, "/"); r.StatusCode != http.StatusOK {
			t.Errorf("probe: got %d", r.StatusCode)
		}
		close(release)
		if r := do(g, http.MethodGet, "/-/cluster"); r.StatusCode != http.StatusOK {
			t.Errorf("afterward: got %d", r.StatusCode)
		}
	})
}
