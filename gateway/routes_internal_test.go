package gateway

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/ringmod/ringmod/internal/auth/access"
)

func TestRouterRejectsARouteThatWouldSkipAuthorization(t *testing.T) {
	t.Parallel()
	if _, err := newRouter(routeTable(), &Config{}); err != nil {
		t.Fatal(err)
	}
	for _, rt := range []route{{path: "/-/new"}, {path: "/-/new", check: checkRead}} {
		if _, err := newRouter(append(routeTable(), rt), &Config{}); err == nil {
			t.Errorf("a route with check %d and no parse function was accepted", rt.check)
		}
	}
}

func TestMountedHandlerRunsOnlyAfterTokenAndMethodChecksPass(t *testing.T) {
	t.Parallel()
	const token = "payments-8vR3nLk0"
	file := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(file, []byte("payments "+token+" example.com\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	tokens, err := access.New(access.Config{File: file})
	if err != nil {
		t.Fatal(err)
	}
	g, err := New(Config{Cache: struct{ Cache }{}, Access: tokens})
	if err != nil {
		t.Fatal(err)
	}
	handler := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	table := append([]route{{path: "/-/new/", check: checkEnumerate}}, routeTable()...)
	if g.router, err = newRouter(table, &Config{Handlers: map[string]http.Handler{"/-/new/": handler}}); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		method, token string
		want          int
	}{
		{http.MethodGet, "", http.StatusUnauthorized},
		{http.MethodGet, token, http.StatusNoContent},
		{http.MethodPost, token, http.StatusMethodNotAllowed},
	} {
		r, w := httptest.NewRequest(tt.method, "/-/new/some/long/path", nil), httptest.NewRecorder()
		r.SetBasicAuth("token", tt.token)
		if g.ServeHTTP(w, r); w.Code != tt.want {
			t.Errorf("%s with token %q: got %d, want %d", tt.method, tt.token, w.Code, tt.want)
		}
	}
}
