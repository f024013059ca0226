package proxy

import (
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
	"github.com/ringmod/ringmod/test/harness"
)

// balancedSite is two servers that share only a token file, behind a load balancer that alternates between them.
type balancedSite struct {
	*httptest.Server

	t       *testing.T
	issuer  *oidctest.Issuer
	servers [2]*harness.Process
}

func newBalancedSite(t *testing.T) *balancedSite {
	t.Helper()
	s := &balancedSite{t: t, issuer: oidctest.Start(t)}
	tokens := writePrivate(t, "tokens", "sign-in oidc:"+s.issuer.URL+" client=cli web-client=web web-secret=hush-hush\ndev oidc:"+s.issuer.URL+" * group=go\n")
	for i := range s.servers {
		s.servers[i] = harness.Serve(t, "--data-dir", t.TempDir(), "--upstream", "off", "--sumdb", "off", "--auth-file", tokens)
	}
	var requests atomic.Int64
	s.Server = httptest.NewTLSServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host = "http", s.servers[requests.Add(1)%2].HTTP
		r.SetXForwarded()
	}})
	t.Cleanup(s.Close)
	s.Client().Jar, _ = cookiejar.New(nil)
	return s
}

// navigate follows redirects like a browser, checks the last status, and returns that response's request and body.
func (s *balancedSite) navigate(method, path string, status int) (*http.Request, string) {
	s.t.Helper()
	req, err := http.NewRequestWithContext(s.t.Context(), method, s.URL+path, nil)
	if err != nil {
		s.t.Fatal(err)
	}
	req.Header.Set("Sec-Fetch-Mode", "navigate")
	resp, err := s.Client().Do(req)
	if err != nil {
		s.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != status {
		s.t.Fatalf("%s: status %d, %v, want %d:\n%s", path, resp.StatusCode, err, status, body)
	}
	return resp.Request, string(body)
}

func TestSignInToTheWebUIWorksOnEveryGateway(t *testing.T) {
	t.Parallel()
	const get, start, module = http.MethodGet, "/-/sign-in/start?next=", "/git.example.com/m/@v/list"
	s := newBalancedSite(t)
	if _, body := s.navigate(get, "/-/sign-in/client", http.StatusOK); strings.Contains(body, "hush") {
		t.Errorf("the web client's secret is public: %s", body)
	}
	s.navigate(get, "/-/sign-in/callback?state=other&code=other", http.StatusBadRequest)
	s.issuer.SetPerson(oidctest.Claims{"groups": []string{"sales"}})
	s.navigate(get, start, http.StatusForbidden)
	s.navigate(get, module, http.StatusUnauthorized)

	s.issuer.SetPerson(oidctest.Claims{"preferred_username": "gopher", "groups": []string{strings.Repeat("many", 2000), "go"}})
	for next, want := range map[string]string{"/-/cluster": "/-/cluster", "//127.0.0.1:1/": "/", "https://127.0.0.1:1/-/": "/", "/-/sign-in/start": "/"} {
		if last, body := s.navigate(get, start+next, http.StatusOK); last.URL.String() != s.URL+want || !strings.Contains(body, "dev:gopher") {
			t.Errorf("next=%s ends at %s:\n%s", next, last.URL, body)
		}
	}
	last, _ := s.navigate(get, module, http.StatusNotFound)
	s.navigate(http.MethodPost, "/-/api/v1/vulns", http.StatusUnauthorized) // cookies only read

	expired := s.issuer.Token(oidctest.Claims{"exp": time.Now().Add(-time.Hour).Unix()})
	s.Client().Jar.SetCookies(last.URL, []*http.Cookie{{Name: "__Host-ringmod-token-0", Value: expired, Path: "/"}})
	s.navigate(get, module, http.StatusUnauthorized)
	s.navigate(get, "/-/search", http.StatusOK) // signs in again
	s.issuer.SetDown(true)
	for range s.servers {
		s.navigate(get, module, http.StatusNotFound)
	}
	s.navigate(get, "/-/sign-out", http.StatusMethodNotAllowed)
	s.navigate(http.MethodPost, "/-/sign-out", http.StatusOK)
	s.navigate(get, module, http.StatusUnauthorized)
	for _, server := range s.servers {
		server.Stop()
		if log := server.Log(); strings.Contains(log, "eyJ") || strings.Contains(log, "code=") || !strings.Contains(log, "dev:gopher") {
			t.Errorf("the log has a secret, or does not name the person:\n%s", log)
		}
	}
}
