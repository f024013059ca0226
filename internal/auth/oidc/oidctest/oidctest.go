// Package oidctest provides an OpenID Connect issuer that signs real tokens for tests.
package oidctest

import (
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
)

// Audience is the default audience of tokens.
const Audience = "https://go.example.com"

// Claims are the claims of a token.
type Claims = map[string]any

// Issuer serves a discovery document and its keys. It is safe for concurrent use.
type Issuer struct {
	// URL is the value of the iss claim.
	URL string

	t        testing.TB
	mu       sync.Mutex
	keys     []jose.JSONWebKey // the last one signs
	down     bool
	requests int
	person   Claims
	userInfo Claims
	refused  []string              // scopes
	grants   map[string]url.Values // the request behind each unused code and refresh token
}

// New returns an issuer without a listener. Use it as an [http.RoundTripper].
func New(t testing.TB, issuer string) *Issuer {
	t.Helper()
	i := &Issuer{URL: issuer, t: t, grants: make(map[string]url.Values)}
	i.Rotate()
	return i
}

// Start returns an issuer that listens on loopback until the test ends.
func Start(t testing.TB) *Issuer {
	t.Helper()
	server := httptest.NewUnstartedServer(nil)
	i := New(t, "http://"+server.Listener.Addr().String())
	server.Config.Handler = i
	server.Start()
	t.Cleanup(server.Close)
	return i
}

// Line returns a line of a token file that accepts the issuer's default tokens. grants is the
// module patterns, optionally followed by fields such as publish=.
func (i *Issuer) Line(name, grants string) string {
	return name + " oidc:" + i.URL + " " + grants + " audience=" + Audience + " claim.repository_owner_id=42\n"
}

// Claims returns the claims of a five-minute token for the repository acme/app, with changes
// applied. A nil value removes a claim.
func (i *Issuer) Claims(changes Claims) Claims {
	now := time.Now().Unix()
	claims := Claims{
		"iss": i.URL, "aud": Audience, "iat": now, "nbf": now, "exp": now + 300, "jti": rand.Text(),
		"sub": "repo:acme/app:ref:refs/heads/main", "ref": "refs/heads/main",
		"repository": "acme/app", "repository_owner": "acme", "repository_owner_id": "42",
	}
	maps.Copy(claims, changes)
	maps.DeleteFunc(claims, func(_ string, v any) bool { return v == nil })
	return claims
}

// Token signs [Issuer.Claims] with the newest key.
func (i *Issuer) Token(changes Claims) string {
	return i.Sign(jose.SigningKey{Algorithm: jose.RS256, Key: i.Key()}, changes)
}

// Sign is like Token, but uses the given key.
func (i *Issuer) Sign(key jose.SigningKey, changes Claims) string {
	signer, err := jose.NewSigner(key, nil)
	i.check(err)
	payload, err := json.Marshal(i.Claims(changes))
	i.check(err)
	signed, err := signer.Sign(payload)
	i.check(err)
	token, err := signed.CompactSerialize()
	i.check(err)
	return token
}

func (i *Issuer) check(err error) {
	if err != nil {
		i.t.Fatal(err)
	}
}

// Key returns the newest private key.
func (i *Issuer) Key() jose.JSONWebKey {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.keys[len(i.keys)-1]
}

// Rotate publishes a new key and signs with it. Earlier keys stay published.
func (i *Issuer) Rotate() {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	i.check(err)
	i.mu.Lock()
	defer i.mu.Unlock()
	i.keys = append(i.keys, jose.JSONWebKey{Key: key, KeyID: rand.Text(), Algorithm: string(jose.RS256), Use: "sig"})
}

// Retire withdraws all keys except the newest.
func (i *Issuer) Retire() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.keys = i.keys[len(i.keys)-1:]
}

// SetDown makes all requests fail with 503, or ends the outage.
func (i *Issuer) SetDown(down bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.down = down
}

// Requests returns the number of requests received.
func (i *Issuer) Requests() int {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.requests
}

func (i *Issuer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	key := i.Key()
	i.mu.Lock()
	defer i.mu.Unlock()
	i.requests++
	w.Header().Set("Content-Type", "application/json")
	switch {
	case i.down:
		w.WriteHeader(http.StatusServiceUnavailable)
	case strings.HasSuffix(r.URL.Path, "/.well-known/openid-configuration"):
		_ = json.NewEncoder(w).Encode(Claims{
			"issuer": i.URL, "jwks_uri": i.URL + "/keys", "authorization_endpoint": i.URL + "/authorize", "token_endpoint": i.URL + "/token",
			"device_authorization_endpoint": i.URL + "/device", "revocation_endpoint": i.URL + "/revoke",
			"userinfo_endpoint": i.URL + "/userinfo", "scopes_supported": i.refused,
		})
	case strings.HasSuffix(r.URL.Path, "/keys"):
		var set jose.JSONWebKeySet
		for _, key := range i.keys {
			set.Keys = append(set.Keys, key.Public())
		}
		_ = json.NewEncoder(w).Encode(set)
	default:
		i.serveSignIn(w, r, key)
	}
}

// RoundTrip serves a request in memory, whatever its host.
func (i *Issuer) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	i.ServeHTTP(w, r)
	return w.Result(), nil
}
