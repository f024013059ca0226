package gateway_test

import (
	"bytes"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

const teamToken = "payments-8vR3nLk0"

// gatewayWithTokens returns a gateway on which teamToken may read git.example.com/team, and anyone
// may read modules outside git.example.com.
func gatewayWithTokens(t *testing.T, f *fakeCache, log *slog.Logger) http.Handler {
	t.Helper()
	file := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(file, []byte("payments "+teamToken+" git.example.com/team\nanyone - *,!git.example.com\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	readers, err := access.New(access.Config{File: file})
	if err != nil {
		t.Fatal(err)
	}
	return newGateway(t, gateway.Config{Cache: f, Access: readers, Sumdbs: []string{"sum.golang.org"}, Logger: log})
}

// getWithToken sends a GET request with a bearer token, or without one if token is empty.
func getWithToken(g http.Handler, token, path string) *response {
	const url = "https://gw.example.com:8443"
	if token == "" {
		return do(g, http.MethodGet, url+path)
	}
	return do(g, http.MethodGet, url+path, "Authorization", "Bearer "+token)
}

// Access is also enforced for objects in the gateway's memory. A rejected request never reaches the
// cache, so the response cannot reveal whether the module exists.
func TestTokenPatternsApplyToEveryKindOfModuleRequest(t *testing.T) {
	t.Parallel()
	files := []string{"/@v/list", "/@latest", "/@v/main.info", "/@v/v1.0.0.info", "/@v/v1.0.0.mod", "/@v/v1.0.0.zip"}
	var log bytes.Buffer
	f := newFakeCache(t)
	g := gatewayWithTokens(t, f, slog.New(slog.NewTextHandler(&log, nil)))
	names := func(module string) (all []string) {
		for _, file := range files {
			all = append(all, "/"+module+file)
		}
		return append(all, "/sumdb/sum.golang.org/lookup/"+module+"@v1.0.0")
	}
	for _, name := range names("git.example.com/other") {
		for token, status := range map[string]int{"": 401, "wrong": 401, teamToken: 403} {
			if r := getWithToken(g, token, name); r.StatusCode != status || r.Header.Get("Cache-Control") != "no-store" {
				t.Errorf("%s with %q: %d, %v, want %d", name, token, r.StatusCode, r.Header, status)
			}
		}
	}
	for _, name := range names("git.example.com/team/m") {
		f.serve(name[1:], []byte("body"), cacheapi.Object{})
		for _, token := range []string{teamToken, teamToken, "", "wrong"} { // for immutable files, the second request is a memory hit
			r := getWithToken(g, token, name)
			if allowed := token == teamToken; (r.StatusCode == http.StatusOK) != allowed || !allowed && r.StatusCode != http.StatusUnauthorized {
				t.Errorf("%s with %q: %d", name, token, r.StatusCode)
			} else if caching := r.Header.Get("Cache-Control"); allowed && !strings.HasPrefix(caching, "private, ") {
				t.Errorf("%s: shared caches may store the response: %q", name, caching)
			}
		}
	}
	for _, name := range names("example.com/m") {
		f.serve(name[1:], []byte("body"), cacheapi.Object{})
		for _, token := range []string{"", "wrong", teamToken} {
			if r := getWithToken(g, token, name); r.StatusCode != http.StatusOK || !strings.HasPrefix(r.Header.Get("Cache-Control"), "public, ") {
				t.Errorf("%s with %q: %d, %v", name, token, r.StatusCode, r.Header)
			}
		}
	}
	if got := log.String(); strings.Contains(got, teamToken) || !strings.Contains(got, "reader=payments") {
		t.Errorf("want the name of the token in the log and no token:\n%s", got)
	}
}

func TestSetupPageAndHealthChecksNeedNoToken(t *testing.T) {
	t.Parallel()
	g := gatewayWithTokens(t, newFakeCache(t), nil)
	for _, name := range []string{"/", "/healthz", "/readyz", "/robots.txt", "/sumdb/sum.golang.org/supported"} {
		if r := getWithToken(g, "", name); r.StatusCode != http.StatusOK {
			t.Errorf("%s: %d", name, r.StatusCode)
		}
	}
	if got := body(t, getWithToken(g, "", "/")); !strings.Contains(got, "machine gw.example.com:8443 login token password TOKEN") {
		t.Errorf("the page does not say how to send a token:\n%s", got)
	}
	if r := getWithToken(g, "", "/git.example.com/@v/v1"); r.StatusCode != http.StatusBadRequest && r.StatusCode != http.StatusNotFound {
		t.Errorf("invalid target: got %d, want 400 or 404", r.StatusCode)
	}
}

// The go command shows these response bodies to the user.
func TestAccessErrorsDistinguishMissingUnknownAndDeniedTokens(t *testing.T) {
	t.Parallel()
	g := gatewayWithTokens(t, newFakeCache(t), nil)
	for token, want := range map[string]string{
		"": "git.example.com/other@v1.0.0: authentication required: add 'machine gw.example.com:8443 login token password TOKEN' to ~/.netrc" +
			", or set GOPROXY=https://token:TOKEN@gw.example.com:8443\n",
		"wrong":   "git.example.com/other@v1.0.0: unknown token: ",
		teamToken: "git.example.com/other@v1.0.0: denied: token payments ",
	} {
		r := getWithToken(g, token, "/git.example.com/other/@v/v1.0.0.mod")
		if got := body(t, r); !strings.HasPrefix(got, want) {
			t.Errorf("with %q: got %q, want %q", token, got, want)
		}
		if got := r.Header.Get("Www-Authenticate"); (got != "") != (r.StatusCode == http.StatusUnauthorized) {
			t.Errorf("with %q: %d and WWW-Authenticate %q", token, r.StatusCode, got)
		}
	}
}
