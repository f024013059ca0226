package proxy

import (
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// With the wrong scheme or port in GOPROXY, the go command's output must explain the mistake.
func TestWrongAddressInGOPROXYIsExplained(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0"})
	cert, key := systest.Certificate(t)
	secure, open := systest.ServeVerifying(t, fake, t.TempDir(), "--tls-cert", cert, "--tls-key", key), systest.ServeVerifying(t, fake, t.TempDir())
	for goproxy, want := range map[string]string{
		"https://" + secure.HTTP:            "added example.com/m v1.0.0",
		"http://" + secure.HTTP:             "server response: this address requires HTTPS; if GOPROXY has more than this URL or is set in your shell, use 'ringmod doctor'; otherwise run: go env -w GOPROXY=https://" + secure.HTTP + "\n",
		"http://" + secure.HTTP + ",direct": "run: go env -w GOPROXY=https://" + secure.HTTP + "\n",
		"https://" + open.HTTP:              "https://" + open.HTTP + `/example.com/m/@v/list": http: server gave HTTP response to HTTPS client`,
		"http://" + open.Admin + ",direct":  "server response: this is the admin port (--admin-addr); set GOPROXY to the gateway port (--http-addr)\n",
		"http://" + open.HTTP + "," + "off": "added example.com/m v1.0.0",
	} {
		if got, _ := systest.NewGo(t, fake, goproxy, "SSL_CERT_FILE="+cert).Run("get", "example.com/m"); !strings.Contains(got, want) {
			t.Errorf("GOPROXY=%s: go get printed\n%s\nwant %s", goproxy, got, want)
		}
	}
}
