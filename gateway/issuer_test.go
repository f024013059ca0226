package gateway_test

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/auth/access"
)

func TestTokenThatCannotBeVerifiedNeverGetsTheAnonymousView(t *testing.T) {
	t.Parallel()
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) }))
	defer issuer.Close()
	file := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(file, []byte("ci oidc:"+issuer.URL+" * audience=a claim.repository=acme/*\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	tokens, err := access.New(access.Config{File: file})
	if err != nil {
		t.Fatal(err)
	}
	encode := func(s string) string { return base64.RawURLEncoding.EncodeToString([]byte(s)) }
	claims := fmt.Sprintf(`{"iss":%q,"aud":"a","repository":"acme/app","exp":%d}`, issuer.URL, time.Now().Add(time.Hour).Unix())
	token := encode(`{"alg":"RS256","kid":"1"}`) + "." + encode(claims) + "." + encode("signature")

	handlers := map[string]http.Handler{}
	for _, route := range gateway.Routes() {
		if route.Check == "optional" || route.Check == "valid" {
			handlers[route.Path] = http.HandlerFunc(listVisible)
		}
	}
	handlers["/-/sign-in/client"], handlers["/-/setup"] = nil, nil // the gateway serves them itself
	g := newGateway(t, gateway.Config{Access: tokens, Cache: newFakeCache(t), Handlers: handlers})
	for path := range handlers {
		if r := do(g, http.MethodGet, path, "Authorization", "Bearer "+token); r.StatusCode != http.StatusServiceUnavailable {
			t.Errorf("%s: got %d %q", path, r.StatusCode, body(t, r))
		}
	}
}
