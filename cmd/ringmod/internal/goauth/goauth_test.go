package goauth

import (
	"encoding/json"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
)

const gateway = "https://go.example.com/proxy"

// actions is a helper in a job of a fake GitHub Actions.
type actions struct {
	Helper

	env                          map[string]string
	requests, lifetime, failures atomic.Int64
	duringNextRequest            atomic.Pointer[func()]
}

func newActions(t *testing.T) *actions {
	t.Helper()
	a, issuer := &actions{}, oidctest.New(t, "https://issuer.test")
	a.lifetime.Store(300)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		a.requests.Add(1)
		if f := a.duringNextRequest.Swap(nil); f != nil {
			(*f)()
		}
		switch {
		case r.Header.Get("Authorization") != "Bearer job-secret" || r.FormValue("api-version") != "2.0":
			w.WriteHeader(http.StatusForbidden)
		case a.failures.Add(-1) >= 0:
			w.WriteHeader(http.StatusBadGateway)
		default:
			_ = json.NewEncoder(w).Encode(map[string]string{"value": issuer.Token(oidctest.Claims{"aud": r.FormValue("audience"), "exp": time.Now().Unix() + a.lifetime.Load()})})
		}
	}))
	t.Cleanup(server.Close)
	a.env = map[string]string{"ACTIONS_ID_TOKEN_REQUEST_URL": server.URL + "?api-version=2.0", "ACTIONS_ID_TOKEN_REQUEST_TOKEN": "job-secret", "RUNNER_TEMP": t.TempDir()}
	a.Gateway, a.Getenv = gateway+"/", func(name string) string { return a.env[name] }
	return a
}

// run returns the token that the helper prints for the gateway.
func run(t *testing.T, h *Helper, status string, args ...string) string {
	t.Helper()
	var out strings.Builder
	if err := h.Run(t.Context(), args, strings.NewReader("HTTP/2.0 "+status+"\n\n"), &out); err != nil {
		t.Fatal(err)
	}
	token, ok := strings.CutPrefix(out.String(), strings.Join(append([]string{gateway}, args...), "\n")+"\n\nAuthorization: Bearer ")
	if !ok && out.Len() > 0 {
		t.Fatalf("got %q, want credentials for %s", &out, gateway)
	}
	return strings.TrimSuffix(token, "\n\n")
}

func TestTokenIsCachedPrivatelyAndRenewedAfter401(t *testing.T) {
	t.Parallel()
	a := newActions(t)
	first := run(t, &a.Helper, "")
	if token, err := oidc.ParseUnverified(first); err != nil || token.Audience[0] != "https://go.example.com" {
		t.Fatalf("got %+v, %v; want the gateway's origin as the audience", token, err)
	}
	if run(t, &a.Helper, "") != first || run(t, &a.Helper, "404 Not Found", gateway+"/m/@v/list") != first {
		t.Error("the token was not cached")
	}
	second := run(t, &a.Helper, "401 Unauthorized", gateway+"/m/@v/list")
	if second == first || run(t, &a.Helper, "") != second {
		t.Error("a 401 did not replace the cached token")
	}
	files, _ := filepath.Glob(filepath.Join(a.env["RUNNER_TEMP"], "*", strings.Repeat("?", 64)))
	if len(files) != 1 {
		t.Fatalf("got files %v, want one", files)
	}
	if info, err := os.Stat(files[0]); err != nil || runtime.GOOS != "windows" && info.Mode() != fs.FileMode(0o600) {
		t.Errorf("got %v, %v; want mode 0600", info, err)
	}
	a.Audience = "other"
	if run(t, &a.Helper, "") == second {
		t.Error("the token of another audience was used")
	}
}

// The go command runs one helper for each of its concurrent requests, and retries a request only once.
func TestRejectedTokenIsNotUsedWhileAnotherHelperReplacesIt(t *testing.T) {
	t.Parallel()
	a := newActions(t)
	rejected := run(t, &a.Helper, "")
	concurrent := make(chan string, 1)
	a.duringNextRequest.Store(new(func() {
		defer close(concurrent)
		concurrent <- run(t, &a.Helper, "401 Unauthorized", gateway+"/m/sub/@v/list")
	}))
	if run(t, &a.Helper, "401 Unauthorized", gateway+"/m/@v/list") == rejected {
		t.Fatal("the first helper printed the rejected token")
	}
	if <-concurrent == rejected {
		t.Error("the second helper printed the rejected token")
	}
}

func TestTokenIsRenewedBeforeExpiryAndKeptIfThatFails(t *testing.T) {
	t.Parallel()
	a := newActions(t)
	a.lifetime.Store(55)
	a.failures.Store(1) // retried
	first, second := run(t, &a.Helper, ""), run(t, &a.Helper, "")
	a.failures.Store(1)
	if third := run(t, &a.Helper, ""); first == second || third != second {
		t.Errorf("renewed: %v, kept: %v; want both", first != second, third == second)
	}
}

func TestOtherURLsGetNoToken(t *testing.T) {
	t.Parallel()
	a := newActions(t)
	for _, url := range []string{"https://other.test/proxy/m", "https://go.example.com.other.test/proxy", gateway + "2/m", "https://go.example.com@other.test/proxy"} {
		if got := run(t, &a.Helper, "401 Unauthorized", url); got != "" || a.requests.Load() != 0 {
			t.Errorf("%s: got %q after %d requests, want nothing", url, got, a.requests.Load())
		}
	}
}

func TestFileAndVariableTakePrecedence(t *testing.T) {
	t.Parallel()
	a := newActions(t)
	a.Token = "from-variable"
	if got := run(t, &a.Helper, ""); got != a.Token {
		t.Errorf("got %q, want %q", got, a.Token)
	}
	a.TokenFile = filepath.Join(t.TempDir(), "token")
	for _, want := range []string{"first", "rotated"} {
		if err := os.WriteFile(a.TokenFile, []byte(want+"\r\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := run(t, &a.Helper, ""); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestInvalidSetupPrintsNoCredentials(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string]gatewayclient.Flags{
		"no gateway": {Token: "secret"},
		"HTTP":       {Gateway: "http://go.example.com", Token: "secret"},
		"list":       {Gateway: gateway + ",direct", Token: "secret"},
		"no token":   {Gateway: gateway},
		"two lines":  {Gateway: gateway, Token: "secret\n\nhttps://other.test"},
	} {
		var out strings.Builder
		h := Helper{Flags: flags, Getenv: func(string) string { return "" }}
		if err := h.Run(t.Context(), nil, nil, &out); err == nil || out.Len() > 0 || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %q, %v; want only an error without the token", name, &out, err)
		}
	}
}

// Go 1.24 looks up credentials by the exact URL and by the bare host.
func TestGo124GetsTheTokenForEachRejectedURLButNotForTheHost(t *testing.T) {
	t.Parallel()
	a := newActions(t)
	const prefix, file = "https://go.example.com", "/example.com/%21m/@v/v1.0.0.zip"
	for _, tc := range []struct{ gateway, url, want string }{
		{gateway, gateway + file, gateway + "\n" + gateway + file},
		{gateway, gateway + "/../other", gateway},
		{gateway, gateway + "/%2e%2e/other", gateway},
		{gateway, gateway + "/m\nhttps://other.test", gateway},
		{prefix, prefix + file, prefix},
	} {
		var out strings.Builder
		a.Gateway = tc.gateway
		err := a.Run(t.Context(), []string{tc.url}, strings.NewReader("HTTP/1.1 401 Unauthorized\n\n"), &out)
		if got, _, _ := strings.Cut(out.String(), "\n\n"); err != nil || got != tc.want {
			t.Errorf("%q: got %q, %v; want %q", tc.url, got, err, tc.want)
		}
	}
	if n := a.requests.Load(); n > 2 {
		t.Errorf("the rejections caused %d token requests", n)
	}
}

func TestWhiteSpaceAroundATokenIsIgnored(t *testing.T) {
	t.Parallel()
	a := newActions(t)
	if a.Token = " secret\r\n"; run(t, &a.Helper, "") != "secret" {
		t.Error("the token was not trimmed")
	}
	if a.Token = "\n"; !oidc.IsJWT(run(t, &a.Helper, "")) {
		t.Error("a blank token took precedence over GitHub Actions")
	}
}
