package direct

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func resolvingTo(addrs ...string) Config {
	return Config{LookupHost: func(context.Context, string) ([]string, error) { return addrs, nil }}
}

// These tests of resolve and checkRoute open no connection.
func TestGuardAllowsOnlyPublicAddresses(t *testing.T) {
	t.Parallel()
	for addr, public := range map[string]bool{
		"198.51.100.7": true, "2001:db8::7": true, "64:ff9b::c633:6407": true, "10.0.0.7": false, "192.168.1.7": false, "127.0.0.1": false, "::1": false,
		"::ffff:10.0.0.7": false, "169.254.0.7": false, "fe80::7%eth0": false, "fd00::7": false, "100.64.0.7": false, "0.0.0.0": false, "64:ff9b::a00:7": false,
	} {
		for _, host := range []string{"code.example.com", addr} {
			got, err := newGuard(resolvingTo(addr)).resolve(t.Context(), host, toConnect)
			if public != (len(got) == 1) || public == errors.Is(err, errInternalAddress) {
				t.Errorf("%s at %s: got %v, %v, want allowed = %v", host, addr, got, err, public)
			}
		}
	}
}

func TestForwardProxyGetsNoNameThatCanLeadToAnInternalAddress(t *testing.T) {
	t.Parallel()
	for _, host := range []string{"127.1", "0x7f000001", "2130706433", "localhost", "a.LOCALHOST.", "ⓛocalhost"} {
		if _, err := newGuard(resolvingTo()).resolve(t.Context(), host, behindProxy); !isRefusal(err) {
			t.Errorf("%s: got %v, want a refusal", host, err)
		}
	}
	if _, err := newGuard(resolvingTo("198.51.100.7", "10.0.0.7")).resolve(t.Context(), "code.example.com", behindProxy); !isRefusal(err) {
		t.Errorf("a public and a private address: got %v, want a refusal", err)
	}
}

func TestUnresponsiveDNSDelaysOnlyOneRequestBehindAForwardProxy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGuard(Config{LookupHost: func(ctx context.Context, _ string) ([]string, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}})
		start := time.Now()
		for range 3 {
			if _, err := g.resolve(t.Context(), "code.example.com", behindProxy); err != nil {
				t.Error(err)
			}
		}
		if got := time.Since(start); got != optionalLookupTimeout {
			t.Errorf("took %v, want %v", got, optionalLookupTimeout)
		}
	})
}

func TestGitIsGivenTheAddressesThatWereChecked(t *testing.T) {
	t.Parallel()
	r := &request{Direct: New(resolvingTo("10.0.0.7", "198.51.100.7", "2001:db8::7"))}
	for remote, want := range map[string]checkedRoute{
		"https://code.example.com/m":     {"https://code.example.com/m", "\tcurloptResolve = \"code.example.com:443:198.51.100.7,[2001:db8::7]\"\n"},
		"http://code.example.com:8080/m": {"http://code.example.com:8080/m", "\tcurloptResolve = \"code.example.com:8080:198.51.100.7,[2001:db8::7]\"\n"},
		"git://code.example.com/m":       {"git://198.51.100.7/m", ""},
	} {
		if got, err := r.checkRoute(t.Context(), publicConfig{}, route{url: remote}, toConnect); got != want || err != nil {
			t.Errorf("%s: got %q, %v, want %q", remote, got, err, want)
		}
	}
}

func TestAddressIsCheckedAgainWhenDialing(t *testing.T) {
	t.Parallel()
	var connections atomic.Int32
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.Config.ConnState = func(net.Conn, http.ConnState) { connections.Add(1) }
	server.Start()
	defer server.Close()
	d := New(resolvingTo("198.51.100.7"))
	if _, err := d.status(t.Context(), server.URL); !errors.Is(err, errInternalAddress) || connections.Load() > 0 {
		t.Errorf("got %v after %d connections", err, connections.Load())
	}
	if _, _, err := d.guard.openTunnel(t.Context(), &url.URL{Scheme: "https", Host: server.Listener.Addr().String()}); !errors.Is(err, errInternalAddress) {
		t.Errorf("a tunnel: got %v", err)
	}
}

func TestPublicConfigurationHasNoWayToAuthenticate(t *testing.T) {
	t.Parallel()
	const harmless = `
[http]
	sslCAInfo = /ca.pem
[http "https://*.example.com/"]
	proxy = http://user:proxy-password@proxy.example.com
[url "https://mirror.example.com/"]
	insteadOf = https://
`
	const logins = `
[http]
	extraHeader = Authorization: secret
	cookieFile = /secret
	sslCert = /secret
	sslKey = /secret
[credential "https://code.example.com"]
	helper = secret
[core]
	askPass = secret
	sshCommand = secret
[url "https://secret@code.example.com/"]
	insteadOf = https://code.example.com/
[url "https://code.example.com/?token=secret&path="]
	insteadOf = https://code.example.com/
[url "git@secret.example.com:"]
	insteadOf = https://code.example.com/
[url "ssh://secret.example.com/"]
	insteadOf = https://code.example.com/
[url "ext::secret https://"]
	insteadOf = https://code.example.com/
`
	d := New(Config{Dir: t.TempDir(), Env: Environ()})
	if err := d.prepare(); err != nil {
		t.Fatal(err)
	}
	c, err := readPublicConfig(t.Context(), []byte(logins+harmless), d.environ(d.publicAccess), d.run)
	if text := c.settings + c.rewriteSettings(); err != nil || strings.Contains(text, "secret") || !strings.Contains(text, "/ca.pem") || !strings.Contains(text, "proxy-password") {
		t.Errorf("got %v and\n%s", err, text)
	}
	if got, want := c.rewrite("https://code.example.com/m"), (route{url: "https://mirror.example.com/code.example.com/m", trustedHost: "mirror.example.com"}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if !c.isProxied("code.example.com") || c.isProxied("code.example.org") {
		t.Errorf("got the proxied hosts %q", c.proxied)
	}
	for text, want := range map[string]bool{harmless: false, logins: true} {
		if got, err := GitConfigHasLogin(t.Context(), []byte(text)); got != want || err != nil {
			t.Errorf("got %v, %v for %s", got, err, text)
		}
	}
}
