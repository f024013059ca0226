package gateway_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/textfmt"
)

const signInLines = "sign-in oidc:https://issuer.test client=cli web-secret=confidential\ndev oidc:https://issuer.test * group=go\n"

// signInGateway returns a gateway whose pages show the name of the client, and may be stored.
func signInGateway(t *testing.T, issuer *oidctest.Issuer, lines string) http.Handler {
	t.Helper()
	tokens, err := access.New(access.Config{File: writeConfigFile(t, filepath.Join(t.TempDir(), "tokens"), lines), OIDC: oidc.Config{Transport: issuer}})
	if err != nil {
		t.Fatal(err)
	}
	show := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "no-cache")
		fmt.Fprint(w, "client=", viewer.FromContext(r.Context()).Name)
	})
	return newGateway(t, gateway.Config{Access: tokens, Cache: newFakeCache(t), Handlers: map[string]http.Handler{"/-/search": show, "/-/sign-in/": show, "/-/sign-out": show, "/-/vulndb": show}})
}

func cookieUntil(issuer *oidctest.Issuer, expiry time.Time) string {
	return "ringmod-token-0=" + issuer.Token(oidctest.Claims{"aud": "cli", "sub": "1", "groups": "go", "exp": expiry.Unix()})
}

func TestCookieAuthenticatesOnlyReadsWithoutOtherCredentials(t *testing.T) {
	t.Parallel()
	issuer := oidctest.New(t, "https://issuer.test")
	g, cookie := signInGateway(t, issuer, signInLines), cookieUntil(issuer, time.Now().Add(time.Hour))
	for _, method := range []string{http.MethodGet, http.MethodHead} {
		r := do(g, method, "/-/search", "Cookie", cookie, "Sec-Fetch-Mode", "navigate")
		checkHeaders(t, r, "Cache-Control", "private, no-cache")
		if got, want := body(t, r), "client=dev:1"+textfmt.Tag("https://issuer.test", "1"); method == http.MethodGet && got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	withoutSignIn := signInGateway(t, issuer, "ci oidc:https://issuer.test * audience=cli claim.sub=1\n")
	for name, r := range map[string]*response{
		"POST":              do(g, http.MethodPost, "/-/sign-out", "Cookie", cookie),
		"other credentials": do(g, http.MethodGet, "/-/search", "Cookie", cookie, "Authorization", "Bearer unknown"),
		"during a sign-in":  do(g, http.MethodGet, "/-/sign-in/start", "Cookie", cookie),
		"sign-in is off":    do(withoutSignIn, http.MethodGet, "/-/search", "Cookie", cookie),
		"malformed cookie":  do(g, http.MethodGet, "/-/vulndb", "Cookie", "ringmod-token-0=x"),
	} {
		if got := body(t, r); r.StatusCode != http.StatusOK || got != "client=" {
			t.Errorf("%s: got %d %q, want an anonymous client", name, r.StatusCode, got)
		}
	}
}

func TestExpiredCookieRestartsTheSignInOnlyWhenAPageIsOpened(t *testing.T) {
	t.Parallel()
	issuer := oidctest.New(t, "https://issuer.test")
	g, cookie := signInGateway(t, issuer, signInLines), cookieUntil(issuer, time.Now().Add(-time.Hour))
	for _, tt := range []struct {
		path, mode string
		want       int
	}{
		{"/-/search", "navigate", http.StatusSeeOther},
		{"/-/search", "cors", http.StatusOK},
		{"/-/vulndb", "navigate", http.StatusUnauthorized},
	} {
		r := do(g, http.MethodGet, tt.path, "Cookie", cookie, "Sec-Fetch-Mode", tt.mode)
		if got := body(t, r); r.StatusCode != tt.want || strings.HasSuffix(got, "client=") != (tt.want == http.StatusOK) {
			t.Errorf("%v: got %d %q", tt, r.StatusCode, got)
		}
	}
}

func TestPublishedSignInClientLacksTheWebSecret(t *testing.T) {
	t.Parallel()
	issuer := oidctest.New(t, "https://issuer.test")
	r := do(signInGateway(t, issuer, signInLines), http.MethodGet, oidc.ClientPath)
	var got oidc.Client
	if err := json.Unmarshal([]byte(body(t, r)), &got); err != nil || got != (oidc.Client{Issuer: issuer.URL, ID: "cli"}) {
		t.Errorf("got %+v, %v", got, err)
	}
}
