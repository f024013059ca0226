package upstream_test

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/memconn"
)

// closedAddr is a loopback address without a listener. The port is fixed because a released
// ephemeral port could be reused by another test.
const closedAddr = "127.0.0.1:1"

func TestFailuresOfOneModuleDoNotBlockOtherModulesOnTheSameHost(t *testing.T) {
	t.Parallel()
	timeouts := testTimeouts
	timeouts.Retry = 500 * time.Millisecond
	for name, fault := range map[string]upstreamtest.Fault{
		"slow":                        {DelayHeader: time.Hour},
		"reset":                       {Drop: true},
		"502":                         {Status: 502},
		"503":                         {Status: 503},
		"redirect to a closed port":   {Status: 302, Header: http.Header{"Location": {"http://" + closedAddr + "/x?token=secret"}}},
		"redirect target returns 503": {Status: 302, Header: http.Header{"Location": {serve(t, slowDown) + "/x?token=secret"}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withUpstream(t, "/bad/", fault, func(t *testing.T, s *upstreamtest.Server, dial dialFunc) {
				t.Helper()
				c := client(t, upstream.Config{List: s.URL, Dial: dial, Timeouts: timeouts})
				for _, version := range []string{"v1.0.0", "v1.0.1", "v1.0.2", "v1.0.3", "v1.0.4"} {
					if _, err := read(t, c, "example.com/bad/@v/"+version+".zip"); err == nil || cacheapi.ReasonOf(err).Absent() {
						t.Fatalf("got %v, want an upstream failure", err)
					}
				}
				if _, err := read(t, c, mod); err != nil {
					t.Errorf("another module: %v", err)
				}
			})
		})
	}
}

func slowDown(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Retry-After", "600")
	http.Error(w, "slow down", http.StatusServiceUnavailable)
}

// While one request hangs and another has its connection reset repeatedly, other requests to the
// host succeed on their first attempt.
func TestHungRequestsAndConnectionResetsDoNotFailOtherRequests(t *testing.T) {
	t.Parallel()
	s := upstreamtest.New(t, mods...)
	block := make(chan struct{})
	s.Fault(zip, upstreamtest.Fault{Block: block})
	s.Fault("/reset/", upstreamtest.Fault{Drop: true})
	c := client(t, upstream.Config{List: s.URL})
	var slow, failing sync.WaitGroup
	slow.Go(func() {
		if _, err := read(t, c, zip); err != nil {
			t.Errorf("the slow request: %v", err)
		}
	})
	waitFor(t, "the slow request", func() bool { return s.Count(".zip") == 1 })
	var stop atomic.Bool
	failing.Go(func() {
		for !stop.Load() {
			if _, err := read(t, c, "example.com/reset/@v/list"); err == nil {
				t.Error("a request succeeded despite the reset")
			}
		}
	})
	for range 1000 {
		if _, err := read(t, c, mod); err != nil {
			t.Fatal(err)
		}
	}
	if got := s.Count(".mod"); got != 1000 {
		t.Errorf("%d requests for 1000 fetches", got)
	}
	stop.Store(true)
	failing.Wait()
	close(block)
	slow.Wait()
}

func TestFailureAfterARedirectIsAttributedToTheDestinationHost(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct{ to, text string }{
		"no listener": {"http://" + closedAddr, "connection refused"},
		"status 500":  {serve(t, func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "oops", http.StatusInternalServerError) }), "500 Internal Server Error: oops"},
	} {
		s := upstreamtest.New(t, mods...)
		s.Fault("", upstreamtest.Fault{Status: 302, Header: http.Header{"Location": {test.to + "/x?token=secret"}}})
		_, err := read(t, client(t, upstream.Config{List: s.URL, Timeouts: upstream.Timeouts{Retry: 100 * time.Millisecond}}), zip)
		e := checkError(t, err, cacheapi.Broken, test.text+" (redirected from "+hostOf(t, s.URL)+")")
		if e.Source != hostOf(t, test.to) {
			t.Errorf("%s: source %q, want %q", name, e.Source, hostOf(t, test.to))
		}
	}
}

func TestRedirectWithinAHostIsNotMentionedInTheError(t *testing.T) {
	t.Parallel()
	base := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/moved" {
			http.Redirect(w, r, "/moved", http.StatusFound)
			return
		}
		http.Error(w, "sign in", http.StatusUnauthorized)
	})
	_, err := read(t, client(t, upstream.Config{List: base}), mod)
	if e := checkError(t, err, cacheapi.Denied, ""); e.Text != "401 Unauthorized: sign in (no netrc entry for "+hostOf(t, base)+")" {
		t.Errorf("got %q", e.Text)
	}
}

func hostOf(t *testing.T, base string) string {
	t.Helper()
	u, err := url.Parse(base)
	if err != nil {
		t.Fatal(err)
	}
	return u.Host
}

// The host has two addresses. The first accepts connections but never responds, like a load
// balancer without a backend.
func TestUnresponsiveAddressIsSkippedOnLaterConnections(t *testing.T) {
	t.Parallel()
	certServer := httptest.NewTLSServer(http.NotFoundHandler()) // only its certificate is used
	t.Cleanup(certServer.Close)
	for _, scheme := range []string{"http", "https"} {
		synctest.Test(t, func(t *testing.T) {
			hung, good := memconn.Listen(1<<16), memconn.Listen(1<<16)
			defer hung.Close()
			go func() {
				for {
					if _, err := hung.Accept(); err != nil {
						return
					}
				}
			}()
			var hungDials atomic.Int32
			dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
				to := good
				if strings.HasPrefix(addr, "192.0.2.1:") {
					hungDials.Add(1)
					to = hung
				}
				conn, err := to.DialContext(ctx)
				return fakeRemoteConn{conn, addr}, err
			}
			timeouts := testTimeouts
			timeouts.Connect, timeouts.TLS = 3*time.Second, 3*time.Second
			cfg := upstream.Config{
				List: scheme + "://example.com:2", Dial: dial, Timeouts: timeouts,
				LookupHost: func(context.Context, string) ([]string, error) { return []string{"192.0.2.1", "192.0.2.2"}, nil },
			}
			var l net.Listener = good
			if scheme == "https" {
				l = tls.NewListener(good, &tls.Config{Certificates: certServer.TLS.Certificates})
				cfg.TLS = tlsConfig(t, certServer.Client())
			}
			serveOn(t, l)
			c := client(t, cfg)
			for _, name := range []string{mod, zip, list} {
				if _, err := read(t, c, name); err != nil {
					t.Errorf("%s: %v", scheme, err)
				}
				c.Close() // force a new connection for the next request
			}
			if got := hungDials.Load(); got != 1 {
				t.Errorf("%s: the unresponsive address was tried %d times, want once", scheme, got)
			}
		})
	}
}

func TestDialErrorIncludesTheLastAddressTried(t *testing.T) {
	t.Parallel()
	c := client(t, upstream.Config{
		List: "https://mirror.test", Timeouts: upstream.Timeouts{Retry: 50 * time.Millisecond},
		LookupHost: func(context.Context, string) ([]string, error) { return []string{"192.0.2.1", "192.0.2.2"}, nil },
		Dial: func(context.Context, string, string) (net.Conn, error) {
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
		},
	})
	_, err := read(t, c, mod)
	if e := checkError(t, err, cacheapi.Broken, "192.0.2.2:443 (last of 2 addresses tried): connection refused"); e.Source != "mirror.test" {
		t.Errorf("source %q", e.Source)
	}
}

// fakeRemoteConn is a connection that reports addr as its remote address.
type fakeRemoteConn struct {
	net.Conn

	addr string
}

func (e fakeRemoteConn) RemoteAddr() net.Addr { return addr(e.addr) }

type addr string

func (addr) Network() string  { return "tcp" }
func (a addr) String() string { return string(a) }

func TestForwardProxyFailuresAreAttributedToTheProxy(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "what http.ProxyFromEnvironment would read")
	t.Setenv("HTTP_PROXY", "likewise")
	hold := make(chan struct{})
	defer close(hold)
	refuse := func(status int) string {
		return serve(t, func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "<html>", status) })
	}
	closed := "http://" + closedAddr
	for name, test := range map[string]struct{ scheme, proxy, source, text string }{
		"closed":                             {"https", closed, "HTTPS_PROXY", "connection refused (destination mirror.test)"},
		"closed, http":                       {"http", closed, "HTTP_PROXY", "connection refused (destination mirror.test)"},
		"mute":                               {"https", "http://" + listenAndHold(t, hold), "HTTPS_PROXY", "failed to connect within 200ms (destination mirror.test)"},
		"403":                                {"https", refuse(403), "HTTPS_PROXY", "403 Forbidden (destination mirror.test)"},
		"503":                                {"https", refuse(503), "HTTPS_PROXY", "503 Service Unavailable (destination mirror.test)"},
		"credentials required":               {"https", refuse(407), "HTTPS_PROXY", "407 Proxy Authentication Required: the proxy requires credentials, as in http://USER:PASSWORD@127.0.0.1:"},
		"credentials required, http":         {"http", refuse(407), "HTTP_PROXY", "the proxy requires credentials, as in http://USER:PASSWORD@127.0.0.1:"},
		"credentials rejected":               {"https", strings.Replace(refuse(407), "//", "//me:secret@", 1), "HTTPS_PROXY", "rejected the credentials"},
		"503 from the proxy or the upstream": {"http", refuse(503), "", "503 Service Unavailable: <html> (via forward proxy 127.0.0.1:"},
	} {
		timeouts := upstream.Timeouts{Connect: 20 * time.Second, TLS: 20 * time.Second, Retry: 50 * time.Millisecond}
		reason := cacheapi.Broken
		if name == "mute" {
			timeouts.Connect, timeouts.TLS, reason = 100*time.Millisecond, 100*time.Millisecond, cacheapi.Slow
		}
		c := client(t, upstream.Config{List: test.scheme + "://mirror.test", Timeouts: timeouts, Proxy: func(*http.Request) (*url.URL, error) {
			return url.Parse(test.proxy)
		}})
		_, err := read(t, c, mod)
		e := checkError(t, err, reason, test.text)
		want := "mirror.test"
		if test.source != "" {
			want = "forward proxy " + hostOf(t, test.proxy) + " (" + test.source + ")"
		}
		if e.Source != want {
			t.Errorf("%s: source %q, want %q", name, e.Source, want)
		}
	}
}

func TestFilesAndNotFoundResponsesPassThroughAForwardProxy(t *testing.T) {
	t.Parallel()
	s := upstreamtest.New(t, mods...)
	target, err := url.Parse(s.URL)
	if err != nil {
		t.Fatal(err)
	}
	front := serve(t, (&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) }}).ServeHTTP)
	c := client(t, upstream.Config{List: "http://mirror.test", Proxy: func(*http.Request) (*url.URL, error) { return url.Parse(front) }})
	if _, err := read(t, c, zip); err != nil {
		t.Error(err)
	}
	_, err = read(t, c, "example.com/none/@v/list")
	checkError(t, err, cacheapi.NotFound, "")
}
