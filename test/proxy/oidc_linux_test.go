package proxy

import (
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

func writePrivate(t *testing.T, name, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// requestWithBearer sends a request with a bearer token, and returns the response's status and
// body.
func requestWithBearer(t *testing.T, method, url, token string) (int, string) {
	t.Helper()
	req, _ := http.NewRequestWithContext(t.Context(), method, url, nil)
	req.Header.Set("Authorization", "Bearer "+token)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(body)
}

func TestInvalidOIDCTokensAreRejectedAndNotLogged(t *testing.T) {
	t.Parallel()
	issuer, down, untrusted := oidctest.Start(t), oidctest.Start(t), oidctest.Start(t)
	down.SetDown(true)
	const expired = "old-JX2wq5bTdcqHmS"
	tokens := writePrivate(t, "tokens", issuer.Line("ci", "* publish=*")+down.Line("down", "*")+"old "+expired+" * publish=* expires=2020-01-01\n")
	p := systest.ServeVerifying(t, systest.NewSampleUpstream(t), t.TempDir(), "--auth-file", tokens, "--log-level", "debug")

	key := issuer.Key()
	public, err := x509.MarshalPKIXPublicKey(key.Public().Key)
	if err != nil {
		t.Fatal(err)
	}
	valid := issuer.Token(nil)
	parts, other := strings.Split(valid, "."), strings.Split(issuer.Token(nil), ".")
	for name, tt := range map[string]struct {
		token  string
		status int
	}{
		"issuer":         {untrusted.Token(nil), 401},
		"audience":       {issuer.Token(oidctest.Claims{"aud": "https://other.test"}), 401},
		"no audience":    {issuer.Token(oidctest.Claims{"aud": nil}), 401},
		"claim":          {issuer.Token(oidctest.Claims{"repository_owner_id": "7"}), 403},
		"expiry":         {issuer.Token(oidctest.Claims{"exp": time.Now().Unix() - 90}), 401},
		"none":           {base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none"}`)) + "." + parts[1] + ".", 401},
		"HS256":          {issuer.Sign(jose.SigningKey{Algorithm: jose.HS256, Key: public}, nil), 401},
		"signature":      {parts[0] + "." + other[1] + "." + parts[2], 401},
		"truncated":      {valid[:200], 401},
		"issuer is down": {down.Token(nil), 503},
		"static expiry":  {expired, 401},
	} {
		routes := []string{"GET /example.com/m/@v/v1.0.0.zip", "GET /-/api/v1/modules", "PUT /-/publish/example.com/m/@v/v1.9.0.zip"}
		if name == "signature" {
			routes = routes[:1] // each bad signature waits for a rate-limited key fetch
		}
		for _, route := range routes {
			method, path, _ := strings.Cut(route, " ")
			status, body := requestWithBearer(t, method, p.URL()+path, tt.token)
			t.Logf("%s: %s", name, body)
			if status != tt.status || strings.Contains(body+p.Log(), tt.token[len(tt.token)-16:]) {
				t.Errorf("%s, %s: got %d %s; want %d, and the token in neither body nor log", name, route, status, body, tt.status)
			}
		}
	}
	if status, body := requestWithBearer(t, http.MethodGet, p.URL()+"/example.com/m/@v/v1.0.0.zip", valid); status != http.StatusOK {
		t.Errorf("valid token: got %d %s", status, body)
	}
	if n := untrusted.Requests(); n != 0 {
		t.Errorf("the untrusted issuer received %d requests", n)
	}
}

func TestOIDCTokensWorkAfterARestartWhileTheIssuerIsDown(t *testing.T) {
	t.Parallel()
	issuer, fake, dir := oidctest.Start(t), systest.NewSampleUpstream(t), t.TempDir()
	tokens := writePrivate(t, "tokens", issuer.Line("ci", "*"))
	for range 2 {
		p := systest.ServeVerifying(t, fake, dir, "--auth-file", tokens)
		if status, body := requestWithBearer(t, http.MethodGet, p.URL()+"/example.com/m/@v/list", issuer.Token(nil)); status != http.StatusOK {
			t.Errorf("got %d %s", status, body)
		}
		p.Stop()
		issuer.SetDown(true)
	}
}

func TestGatewaySavesOIDCKeysInItsCacheDirectory(t *testing.T) {
	t.Parallel()
	issuer, cache := oidctest.Start(t), t.TempDir()
	c := harness.NewCluster(t, "--upstream", systest.NewSampleUpstream(t).URL, "--sumdb", "off")
	c.StartNode(harness.Spec{Name: "n"})
	first := c.StartGateway(harness.Spec{Name: "g", Env: []string{"CACHE_DIRECTORY=" + cache}, Flags: []string{"--auth-file", writePrivate(t, "tokens", issuer.Line("ci", "*"))}})
	systest.Eventually(t, "the keys are saved before any request", func() bool {
		files, _ := filepath.Glob(filepath.Join(cache, "oidc", "*.json"))
		return len(files) == 1
	})
	issuer.SetDown(true)
	first.Stop()
	gateway := c.Restart("g")
	c.WaitConverged()
	if status, body := requestWithBearer(t, http.MethodGet, gateway.URL()+"/example.com/m/@v/list", issuer.Token(nil)); status != http.StatusOK {
		t.Errorf("got %d %s", status, body)
	}
}

func TestGoCommandSignsInWithOIDCOverTLS(t *testing.T) {
	t.Parallel()
	issuer, fake := oidctest.Start(t), systest.NewSampleUpstream(t)
	cert, key := systest.Certificate(t)
	tokens := writePrivate(t, "tokens", issuer.Line("ci", "* admin publish=git.example.com/{repository}"))
	p := systest.ServeVerifying(t, fake, t.TempDir(), "--tls-cert", cert, "--tls-key", key, "--auth-file", tokens)
	gateway, binary := "https://"+p.HTTP, harness.Binary(t)

	var issued atomic.Int64
	actions := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		claims := oidctest.Claims{"aud": r.FormValue("audience")}
		if issued.Add(1) == 1 {
			claims["nbf"] = time.Now().Unix() + 200 // the first token is not valid yet, and the gateway's 401 must cause a renewal
		}
		_ = json.NewEncoder(w).Encode(map[string]string{"value": issuer.Token(claims)})
	}))
	t.Cleanup(actions.Close)
	goauth := "GOAUTH=" + binary + " auth --gateway " + gateway + " --audience " + oidctest.Audience
	github := []string{goauth, "SSL_CERT_FILE=" + cert, "ACTIONS_ID_TOKEN_REQUEST_URL=" + actions.URL, "ACTIONS_ID_TOKEN_REQUEST_TOKEN=job", "RUNNER_TEMP=" + t.TempDir()}

	if out, err := systest.NewGo(t, fake, gateway, "SSL_CERT_FILE="+cert).Run("get", "example.com/m@v1.0.0"); err == nil || !strings.Contains(out, "401") {
		t.Errorf("without a token: got %v: %s", err, out)
	}
	var project *harness.Go
	for _, env := range [][]string{
		github,
		{goauth, "RINGMOD_TOKEN=" + issuer.Token(nil)},
		{"NETRC=" + writePrivate(t, "netrc", "machine "+p.HTTP+" login token password "+issuer.Token(nil)+"\n")},
	} {
		project = systest.NewGo(t, fake, gateway, append(env, "SSL_CERT_FILE="+cert)...)
		project.Must("get", "example.com/m@v1.0.0")
	}
	ringmod := func(env []string, args ...string) string {
		t.Helper()
		status, stdout, stderr := harness.Run(t, env, args...)
		if status != 0 {
			t.Fatalf("ringmod %v exited with status %d: %s", args, status, stderr)
		}
		return stdout
	}
	before := issued.Load() // the count varies, because concurrent requests may each have renewed the token
	ringmod(systest.NewGo(t, fake, gateway, github...).Env, "download", project.Dir)
	token := ringmod(github, "auth", "--gateway", gateway, "--audience", oidctest.Audience, "--print-token")
	if n := issued.Load(); n != before {
		t.Errorf("GitHub Actions issued %d more tokens, want the cached one to be used", n-before)
	}

	env := []string{"SSL_CERT_FILE=" + cert, "RINGMOD_TOKEN=" + token, "RINGMOD_GATEWAY=" + gateway}
	registry := harness.Serve(t, "--data-dir", t.TempDir(), "--upstream", "off", "--sumdb", "off", "--archive", "file://"+t.TempDir(), "--auth-file", tokens)
	for module, want := range map[string]int{"git.example.com/acme/app": 0, "git.example.com/acme/lib": 1} {
		dir := filepath.Dir(writePrivate(t, "go.mod", "module "+module+"\n"))
		if status, _, stderr := harness.Run(t, env, "publish", dir, module+"@v1.0.0", "--gateway", registry.URL()); status != want {
			t.Errorf("publish %s: got status %d, want %d: %s", module, status, want, stderr)
		}
	}
	systest.Eventually(t, "the download records name the repository", func() bool {
		return strings.Contains(ringmod(env, "uses", "example.com/m", "--json"), "ci:acme/app")
	})
}
