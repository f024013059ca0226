package proxy

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestRingmodCommandsSignInThroughGOAUTH(t *testing.T) {
	t.Parallel()
	issuer := oidctest.Start(t)
	cert, key := systest.Certificate(t)
	p := harness.Serve(t, "--data-dir", t.TempDir(), "--upstream", "off", "--sumdb", "off", "--archive", "file://"+t.TempDir(),
		"--tls-cert", cert, "--tls-key", key, "--auth-file", writePrivate(t, "tokens", issuer.Line("ci", "* publish=git.example.com/{repository}")))
	gateway := "https://" + p.HTTP

	var issued atomic.Int64
	actions := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		claims := oidctest.Claims{"aud": r.FormValue("audience")}
		if issued.Add(1) == 1 {
			claims["nbf"] = time.Now().Unix() + 200 // the first token is not valid yet, so 'ringmod publish' must renew it and resend the upload
		}
		_ = json.NewEncoder(w).Encode(map[string]string{"value": issuer.Token(claims)})
	}))
	t.Cleanup(actions.Close)
	goauth := "GOAUTH=" + harness.Binary(t) + " auth --audience " + oidctest.Audience + " --gateway "
	job := []string{
		"GOPROXY=" + gateway, "GOSUMDB=off", goauth + gateway, "SSL_CERT_FILE=" + cert, "NETRC=" + writePrivate(t, "netrc", ""),
		"ACTIONS_ID_TOKEN_REQUEST_URL=" + actions.URL, "ACTIONS_ID_TOKEN_REQUEST_TOKEN=job", "RUNNER_TEMP=" + t.TempDir(),
	}

	const version = "git.example.com/acme/app@v1.0.0"
	publish := []string{"publish", filepath.Dir(writePrivate(t, "go.mod", "module git.example.com/acme/app\n")), version, "--gateway", gateway}
	staleNetrc := "NETRC=" + writePrivate(t, "netrc", "machine "+p.HTTP+" login token password stale\n")
	for _, tc := range []struct {
		args   []string
		env    []string
		status int
		want   string
	}{
		{args: publish, want: version},
		{args: []string{"list", "--json"}, want: "git.example.com/acme/app"},
		{args: []string{"uses", version, "--gateway", gateway}},
		{args: []string{"doctor", version}, want: "serves v1.0.0"},
		{args: []string{"doctor", version}, env: []string{staleNetrc}, want: "serves v1.0.0"},
		{args: publish, env: []string{"RINGMOD_TOKEN=stale"}, status: 1},
		{args: publish, env: []string{staleNetrc}, want: version},
		{args: publish, env: []string{staleNetrc, goauth + gateway + "/elsewhere"}, status: 1},
		{args: publish, env: []string{staleNetrc, "GOAUTH=off"}, status: 2},
		{args: publish, env: []string{goauth + gateway + "/elsewhere"}, status: 2},
		{args: []string{"list"}, env: []string{goauth + gateway + "/elsewhere"}, status: 1},
	} {
		status, stdout, stderr := harness.Run(t, slices.Concat(job, tc.env), tc.args...)
		if status != tc.status || !strings.Contains(stdout, tc.want) {
			t.Errorf("%v %v: got status %d, want %d and %q:\n%s%s", tc.env, tc.args, status, tc.status, tc.want, stdout, stderr)
		}
	}
}
