package daemon

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestWarningIsLoggedIfTheNetrcFileIsMissing(t *testing.T) { //nolint:paralleltest // sets environment variables
	existing := filepath.Join(t.TempDir(), "netrc")
	if err := os.WriteFile(existing, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for file, wantWarning := range map[string]bool{"": false, existing: false, existing + "s": true} {
		t.Setenv("NETRC", file)
		var log bytes.Buffer
		warnIfNetrcMissing(slog.New(slog.NewTextHandler(&log, nil)))
		if got := strings.Contains(log.String(), "level=WARN"); got != wantWarning {
			t.Errorf("NETRC=%q: logged %q", file, log.String())
		}
	}
}

// Companies that intercept TLS put their CA in SSL_CERT_FILE.
func TestSSLCertFileIsTrustedOrItsProblemIsReported(t *testing.T) { //nolint:paralleltest // sets environment variables
	if _, err := x509.SystemCertPool(); err != nil { // the pool is loaded only once, so load it before setting SSL_CERT_FILE
		t.Fatal(err)
	}
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	cert := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	for name, test := range map[string]struct {
		text             string // file content; "-" means no file
		trusted          bool
		wantLog, wantErr string
	}{
		"missing":                   {"-", false, "", "SSL_CERT_FILE"},
		"unmodified":                {cert, true, "", ""},
		"byte order mark and CRLF":  {"\ufeff" + strings.ReplaceAll(cert, "\n", "\r\n"), true, "", ""},
		"one damaged and one valid": {strings.Replace(cert, "MII", "", 1) + cert, true, "", ""},
		"empty":                     {"", false, "no usable CA", ""},
		"DER":                       {string(server.Certificate().Raw), false, "openssl x509 -inform DER", ""},
	} {
		file := filepath.Join(t.TempDir(), "ca.pem")
		if test.text != "-" {
			if err := os.WriteFile(file, []byte(test.text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		t.Setenv("SSL_CERT_FILE", file)
		var log bytes.Buffer
		cfg, err := upstreamTLSConfig(slog.New(slog.NewTextHandler(&log, nil)))
		if test.wantErr != "" {
			if err == nil || !strings.Contains(err.Error(), test.wantErr) || !strings.Contains(err.Error(), file) {
				t.Errorf("%s: %v", name, err)
			}
			continue
		}
		if err != nil || !strings.Contains(log.String(), test.wantLog) || test.wantLog == "" && log.Len() > 0 {
			t.Errorf("%s: %v, logged %q, want %q", name, err, log.String(), test.wantLog)
			continue
		}
		if _, err := server.Certificate().Verify(x509.VerifyOptions{Roots: cfg.RootCAs}); (err == nil) != test.trusted {
			t.Errorf("%s: %v, want trusted: %v", name, err, test.trusted)
		}
	}
}
