package proxy

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// The test makes the go command trust the gateway through SSL_CERT_FILE, which macOS and Windows
// ignore, so it runs only on Linux.
func TestTokensLimitWhichModulesTheGoCommandCanRead(t *testing.T) {
	t.Parallel()
	const team, ci = "payments-8vR3nLk0", "ci-JX2wq5bTdcqHmS"
	fake := systest.NewSampleUpstream(t)
	cert, key := systest.Certificate(t)
	tokenFile := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(tokenFile, []byte("payments "+team+" example.com/m\nci "+ci+" *\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	p := systest.ServeVerifying(t, fake, t.TempDir(), "--auth-file", tokenFile, "--tls-cert", cert, "--tls-key", key)
	for _, tt := range []struct {
		name, token, module string
		want                string
	}{
		{"team token", team, "example.com/m@latest", "added example.com/m v1.2.0"},
		{"team token for another module", team, "example.com/old@latest", "403 Forbidden"},
		{"token for all modules", ci, "example.com/top@latest", "added example.com/old v2.0.0+incompatible"},
		{"in the URL", "url " + ci, "example.com/m@latest", "added example.com/m v1.2.0"},
		{"none", "", "example.com/m@latest", "authentication required"},
		{"unknown", "guess", "example.com/m@latest", "unknown token"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			netrc := filepath.Join(t.TempDir(), "netrc")
			text, goproxy := "", "https://"+p.HTTP
			if token, ok := strings.CutPrefix(tt.token, "url "); ok {
				goproxy = "https://token:" + token + "@" + p.HTTP
			} else if tt.token != "" {
				text = "machine " + p.HTTP + " login token password " + tt.token + "\n"
			}
			if err := os.WriteFile(netrc, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			g := systest.NewGo(t, fake, goproxy, "NETRC="+netrc, "SSL_CERT_FILE="+cert)
			got, err := g.Run("get", tt.module)
			if !strings.Contains(got, tt.want) || (err == nil) != strings.HasPrefix(tt.want, "added") {
				t.Errorf("go get %s printed %q, %v, want %q", tt.module, got, err, tt.want)
			}
		})
	}
	if log := p.Log(); strings.Contains(log, team) || strings.Contains(log, ci) {
		t.Errorf("the log contains a token:\n%s", log)
	}
	if status, _, stderr := harness.Run(t, nil, "serve", "--auth-file", cert); status != 2 || !strings.Contains(stderr, "--auth-file") {
		t.Errorf("a file without tokens: status %d, %q", status, stderr)
	}
}
