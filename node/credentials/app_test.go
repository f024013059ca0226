package credentials_test

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/node/credentials"
)

const appModule = "git.example.com/acme/lib"

var appKey = sync.OnceValue(newRSAKey)

func newRSAKey() *rsa.PrivateKey {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		panic(err)
	}
	return key
}

func encodeKey(key *rsa.PrivateKey) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}))
}

func appFields(id string, key *rsa.PrivateKey) string {
	return fmt.Sprintf("github-app-id: %s, github-app-key: %q", id, encodeKey(key))
}

// github is an in-memory GitHub API with one app, whose IDs are 7 and Iv1.abc, and an entry that
// uses it. A token is named after its installation and its serial number.
type github struct {
	t     *testing.T
	creds *credentials.Credentials
	entry credentials.Entry

	mu            sync.Mutex
	installations map[string]int
	fault         http.HandlerFunc // replaces the API
	urls          []string
	issued        int
}

func newGitHub(t *testing.T, fields string) *github {
	t.Helper()
	g := &github{t: t, installations: map[string]int{"/orgs/acme/installation": 1, "/users/ann/installation": 2}}
	g.creds, g.entry = openEntry(t, "git.example.com: {"+fields+"}", appModule)
	return g
}

func (g *github) RoundTrip(r *http.Request) (*http.Response, error) {
	g.mu.Lock()
	g.urls = append(g.urls, r.URL.String())
	handler := g.fault
	g.mu.Unlock()
	if handler == nil {
		handler = g.serve
	}
	w := httptest.NewRecorder()
	handler(w, r)
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	return w.Result(), nil
}

func (g *github) serve(w http.ResponseWriter, r *http.Request) {
	g.mu.Lock()
	defer g.mu.Unlock()
	var claims struct {
		Issuer   any   `json:"iss"`
		IssuedAt int64 `json:"iat"`
		Expiry   int64 `json:"exp"`
	}
	now := time.Now().Unix()
	signed, err := jwt.ParseSigned(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "), []jose.SignatureAlgorithm{jose.RS256})
	if err != nil || signed.Claims(appKey().Public(), &claims) != nil || claims.IssuedAt > now || claims.Expiry <= now || claims.Expiry > now+600 {
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	if claims.Issuer != 7.0 && claims.Issuer != "Iv1.abc" {
		w.WriteHeader(http.StatusNotFound)
		return
	}
	route := r.Method + " " + strings.TrimPrefix(r.URL.Path, "/api/v3")
	if route == "GET /app" {
		fmt.Fprint(w, `{"id":7}`)
		return
	}
	for lookup, id := range g.installations {
		switch route {
		case "GET " + lookup:
			fmt.Fprintf(w, `{"id":%d}`, id)
			return
		case fmt.Sprintf("POST /app/installations/%d/access_tokens", id):
			if body, _ := io.ReadAll(r.Body); string(body) != `{"permissions":{"contents":"read"}}` {
				g.t.Errorf("requested a token with %s, want read access only", body)
			}
			g.issued++
			w.WriteHeader(http.StatusCreated)
			fmt.Fprintf(w, `{"token":"ghs_%d_%d","expires_at":%q}`, id, g.issued, time.Now().Add(time.Hour).Format(time.RFC3339))
			return
		}
	}
	w.WriteHeader(http.StatusNotFound)
}

func (g *github) authorize(repository string) (credentials.Entry, error) {
	return g.creds.Authorize(g.t.Context(), &http.Client{Transport: g}, g.entry, repository)
}

func (g *github) wantToken(repository, want string) credentials.Entry {
	g.t.Helper()
	e, err := g.authorize(repository)
	if err != nil || e.Password != want || (e.Login == "x-access-token") != (want != "") {
		g.t.Errorf("%s: got %q:%q, %v, want the token %q", repository, e.Login, e.Password, err, want)
	}
	return e
}

func (g *github) wantError(repository string, reason cacheapi.Reason, rejected bool) (retryAfter time.Duration) {
	g.t.Helper()
	_, err := g.authorize(repository)
	e, ok := errors.AsType[*cacheapi.Error](err)
	if !ok || e.Reason != reason || errors.Is(err, credentials.ErrRejected) != rejected {
		g.t.Fatalf("got %#v, want %v with rejected=%v", err, reason, rejected)
	}
	if text := fmt.Sprint(e, e.Err); strings.Contains(text, "eyJ") || strings.Contains(text, "ghs_") {
		g.t.Errorf("the error contains a secret: %s", text)
	}
	return e.RetryAfter
}

// respond returns a handler whose message echoes the request's secret.
func respond(status int, header, value string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(header, value)
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"message":%q}`, r.Header.Get("Authorization"))
	}
}

func TestAppUsesTheAPIOfItsHost(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ fields, host, api string }{
		{"", "git.example.com", "https://git.example.com/api/v3"},
		{"host: 'git.example.com:8443'", "git.example.com", "https://git.example.com:8443/api/v3"},
		{"repository: 'https://github.com/acme/lib'", "github.com", "https://api.github.com"},
		{"host: acme.ghe.com", "acme.ghe.com", "https://api.acme.ghe.com"},
		{"github-api-url: 'https://api.example.com/'", "git.example.com", "https://api.example.com"},
	} {
		g := newGitHub(t, appFields("Iv1.abc", appKey())+", github-installation-id: 2, "+tt.fields)
		g.wantToken(tt.host+"/acme/lib", "ghs_2_1")
		g.wantToken(tt.host, "ghs_2_1")
		if want := []string{tt.api + "/app/installations/2/access_tokens"}; !slices.Equal(g.urls, want) {
			t.Errorf("got %q, want %q", g.urls, want)
		}
	}
}

func TestEachOwnerGetsTheTokenOfItsInstallation(t *testing.T) {
	t.Parallel()
	g := newGitHub(t, appFields("7", appKey()))
	g.wantToken(appModule, "ghs_1_1")
	g.wantToken("git.example.com/ann", "ghs_2_2")
	g.wantToken("git.example.com/ACME/other", "ghs_1_1")
	g.wantError("git.example.com/typo/lib", cacheapi.Denied, false)
	for _, repository := range []string{"git.example.com", "git.example.com/../lib", "other.example.com/acme/lib"} {
		g.wantToken(repository, "")
	}
}

func TestConcurrentCallersShareATokenEvenIfTheFirstLeaves(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGitHub(t, appFields("7", appKey()))
		release := make(chan struct{})
		g.fault = func(w http.ResponseWriter, r *http.Request) {
			<-release
			g.serve(w, r)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := g.creds.Authorize(ctx, &http.Client{Transport: g}, g.entry, appModule); cacheapi.ReasonOf(err) != cacheapi.Slow {
			t.Errorf("got %v, want a timeout", err)
		}
		var callers sync.WaitGroup
		for range 10 {
			callers.Go(func() { g.wantToken(appModule, "ghs_1_1") })
		}
		synctest.Wait()
		close(release)
		callers.Wait()
		if len(g.urls) != 2 {
			t.Errorf("got %q, want one lookup and one token", g.urls)
		}
	})
}

func TestTokenIsRenewedEarlyAndUsedWhileTheAPIHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGitHub(t, appFields("7", appKey()))
		g.wantToken(appModule, "ghs_1_1")
		time.Sleep(31 * time.Minute)
		g.wantToken(appModule, "ghs_1_1")
		synctest.Wait()
		g.wantToken(appModule, "ghs_1_2")

		g.fault = func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
		start := time.Now()
		for range 58 {
			time.Sleep(time.Minute)
			g.wantToken(appModule, "ghs_1_2")
		}
		if waited := time.Since(start) - 58*time.Minute; waited != 0 {
			t.Errorf("callers waited %v despite a valid token", waited)
		}
		time.Sleep(2 * time.Minute)
		retryAfter := g.wantError(appModule, cacheapi.Slow, false)
		g.fault = nil
		time.Sleep(retryAfter)
		g.wantToken(appModule, "ghs_1_3")
	})
}

func TestExpireDropsOnlyTheRefusedToken(t *testing.T) {
	t.Parallel()
	g := newGitHub(t, appFields("7", appKey()))
	refused := g.wantToken(appModule, "ghs_1_1")
	g.installations["/orgs/acme/installation"] = 3 // reinstalled
	for range 2 {
		if !g.creds.Expire(refused) {
			t.Error("an installation token is not renewable")
		}
		g.wantToken(appModule, "ghs_3_2")
	}
	clear(g.installations)
	g.creds.Expire(g.wantToken(appModule, "ghs_3_2"))
	g.wantError(appModule, cacheapi.Denied, true)

	g = newGitHub(t, "token: static")
	if g.creds.Expire(g.wantToken(appModule, "static")) || len(g.urls) > 0 {
		t.Errorf("a static token is renewable, or caused the requests %q", g.urls)
	}
}

func TestAPIFailuresAreClassifiedAndNotRetriedImmediately(t *testing.T) {
	t.Parallel()
	invalidToken := func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"id":1,"token":"ghs_\nmachine x","expires_at":"2100-01-01T00:00:00Z"}`)
	}
	for name, tt := range map[string]struct {
		fault  http.HandlerFunc
		reason cacheapi.Reason
	}{
		"suspended":       {respond(403, "", ""), cacheapi.Denied},
		"no permission":   {respond(422, "", ""), cacheapi.Denied},
		"rate limit":      {respond(403, "X-Ratelimit-Remaining", "0"), cacheapi.Busy},
		"secondary limit": {respond(403, "Retry-After", "90"), cacheapi.Busy},
		"too many":        {respond(429, "", ""), cacheapi.Busy},
		"down":            {respond(500, "", ""), cacheapi.Broken},
		"redirect":        {respond(307, "Location", "/elsewhere"), cacheapi.Broken},
		"no installation": {respond(200, "", ""), cacheapi.Broken},
		"invalid token":   {invalidToken, cacheapi.Broken},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newGitHub(t, appFields("7", appKey()))
				g.fault = tt.fault
				for range 3 {
					g.wantError(appModule, tt.reason, tt.reason == cacheapi.Denied)
				}
				if len(g.urls) > 2 {
					t.Errorf("got %q, want one attempt", g.urls)
				}
			})
		})
	}
}

func TestWrongAppSettingsAreRejectedAndTheirFixAppliesImmediately(t *testing.T) {
	t.Parallel()
	valid := appFields("7", appKey())
	for _, fields := range []string{appFields("7", newRSAKey()), appFields("8", appKey()), valid + ", github-installation-id: 9"} {
		g := newGitHub(t, fields)
		g.wantError(appModule, cacheapi.Denied, true)
		g.entry = newGitHub(t, valid).entry
		g.wantToken(appModule, "ghs_1_1")
	}
}

func TestFingerprintFollowsOnlyTheConfiguredSecrets(t *testing.T) {
	t.Parallel()
	seen := make(map[[32]byte]bool)
	for i, fields := range []string{
		"token: a", "token: b", "login: a, password: bc", "login: ab, password: c", "token: a, ssh-key: " + strconv.Quote(key),
		appFields("7", appKey()), appFields("Iv1.abc", appKey()), appFields("7", newRSAKey()),
	} {
		g := newGitHub(t, fields)
		sum := newGitHub(t, fields).entry.Fingerprint()
		if e, _ := g.authorize(appModule); e.Fingerprint() != sum || seen[sum] || !g.entry.HasSecret() {
			t.Errorf("entry %d has no secret, or an unstable or duplicate fingerprint", i)
		}
		seen[sum] = true
	}
}

func TestRefusedNewTokenIsRetriedOrThePreviousOneIsUsed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGitHub(t, appFields("7", appKey()))
		refuse := func(token string, wantRetry bool, wantWait time.Duration) {
			t.Helper()
			sent := time.Now()
			if _, retry := g.creds.AwaitNewToken(t.Context(), g.wantToken(appModule, token), sent); retry != wantRetry || time.Since(sent) != wantWait {
				t.Errorf("%s: got retry=%v after %v, want %v after %v", token, retry, time.Since(sent), wantRetry, wantWait)
			}
		}
		for range 8 {
			refuse("ghs_1_1", true, time.Second)
		}
		refuse("ghs_1_1", false, 0)

		time.Sleep(31 * time.Minute)
		g.wantToken(appModule, "ghs_1_1")
		time.Sleep(time.Minute)
		refuse("ghs_1_2", true, 0)
		refuse("ghs_1_1", false, 0)
		g.creds.Expire(g.wantToken(appModule, "ghs_1_1"))
		refuse("ghs_1_2", true, time.Second)

		// Requests stop waiting for a host that rejects every token.
		g.creds.Expire(g.wantToken(appModule, "ghs_1_2"))
		g.creds.Expire(g.wantToken(appModule, "ghs_1_3"))
		refuse("ghs_1_4", false, 0)
	})
}
