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

func TestNetrcThatIsMissingIsWarnedOf(t *testing.T) { //nolint:paralleltest // sets variables
	there := filepath.Join(t.TempDir(), "netrc")
	if err := os.WriteFile(there, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for file, warned := range map[string]bool{"": false, there: false, there + "s": true} {
		t.Setenv("NETRC", file)
		var log bytes.Buffer
		warnOfNetrc(slog.New(slog.NewTextHandler(&log, nil)))
		if got := strings.Contains(log.String(), "level=WARN"); got != warned {
			t.Errorf("NETRC=%q: logged %q", file, log.String())
		}
	}
}

// SSL_CERT_FILE is where the authority of a company is named that opens TLS on the way.
func TestAuthoritiesOfSSLCertFile(t *testing.T) { //nolint:paralleltest // sets variables
	if _, err := x509.SystemCertPool(); err != nil { // read once, before any of these files
		t.Fatal(err)
	}
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	cert := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	for name, test := range map[string]struct {
		text          string // "-": there is no file
		trusted       bool
		logged, error string
	}{
		"missing":            {"-", false, "", "SSL_CERT_FILE"},
		"as it is":           {cert, true, "", ""},
		"saved by an editor": {"\ufeff" + strings.ReplaceAll(cert, "\n", "\r\n"), true, "", ""},
		"damaged, and good":  {strings.Replace(cert, "MII", "", 1) + cert, true, "", ""},
		"empty":              {"", false, "no usable CA", ""},
		"DER":                {string(server.Certificate().Raw), false, "openssl x509 -inform DER", ""},
	} {
		file := filepath.Join(t.TempDir(), "ca.pem")
		if test.text != "-" {
			if err := os.WriteFile(file, []byte(test.text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		t.Setenv("SSL_CERT_FILE", file)
		var log bytes.Buffer
		cfg, err := trust(slog.New(slog.NewTextHandler(&log, nil)))
		if test.error != "" {
			if err == nil || !strings.Contains(err.Error(), test.error) || !strings.Contains(err.Error(), file) {
				t.Errorf("%s: %v", name, err)
			}
			continue
		}
		if err != nil || !strings.Contains(log.String(), test.logged) || test.logged == "" && log.Len() > 0 {
			t.Errorf("%s: %v, logged %q, want %q", name, err, log.String(), test.logged)
			continue
		}
		if _, err := server.Certificate().Verify(x509.VerifyOptions{Roots: cfg.RootCAs}); (err == nil) != test.trusted {
			t.Errorf("%s: %v, want trusted: %v", name, err, test.trusted)
		}
	}
}
