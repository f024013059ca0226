package doctor

import (
	"cmp"
	"context"
	"crypto/tls"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"golang.org/x/net/http/httpproxy"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/httpclient"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
)

const (
	probeTimeout      = 10 * time.Second // timeout for the requests that check a gateway
	fetchTimeout      = 90 * time.Second // timeout for a module download, which may need an upstream fetch
	certExpiryWarning = 14 * 24 * time.Hour
	maxClockSkew      = 5 * time.Minute
)

// gateway is a GOPROXY entry that 'ringmod doctor' may contact. It need not be a ringmod gateway.
type gateway struct {
	entry

	url         *url.URL
	hasFallback bool // another GOPROXY entry follows
	isBackup    bool // an earlier ringmod gateway works, so g is asked only for what that one lacks
	isRingmod   bool
	servesSumdb bool
	usable      bool
	isDown      bool // it cannot be reached, or its load balancer says so

	tokenSource string // where the credentials of the last request came from, if it had any
}

// String returns g's URL without credentials. Even the user name may be a token.
func (g *gateway) String() string { return g.url.Scheme + "://" + g.url.Host + g.url.EscapedPath() }

// base returns g without the /-/age/AGE and /cached-only parts of its URL.
func (g *gateway) base() *gateway { return &gateway{url: gatewayclient.BaseURL(g.url)} }

// failureVerdict returns Note if the go command skips g after any failure, and Fail otherwise.
func (g *gateway) failureVerdict() Verdict {
	if g.hasFallback && g.Sep == "|" {
		return Note
	}
	return Fail
}

// probeVerdict returns the verdict for a failure of g that concerns no particular module.
func (g *gateway) probeVerdict() Verdict {
	if g.isBackup {
		return Note
	}
	return g.failureVerdict()
}

type response struct {
	status int
	header http.Header
	body   []byte // the first 64 KiB; the rest is read and discarded
	tls    *tls.ConnectionState

	staleAge time.Duration // of a response that the gateway repeats because its source fails
}

func (r *response) text() string { return textfmt.Line(string(r.body), 640) }

// isWebPage reports whether r is a successful response with HTML, which no proxy file contains.
func (r *response) isWebPage() bool {
	return r.status == http.StatusOK && strings.HasPrefix(http.DetectContentType(r.body), "text/html")
}

// get requests the named path from g. Like the go command, it uses the environment's HTTP proxy and
// sends credentials only over HTTPS.
func (c *checker) get(ctx context.Context, g *gateway, name string) (*response, error) {
	req, err := c.newRequest(ctx, g, name)
	if err != nil {
		return nil, err
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	if err == nil {
		_, err = io.Copy(io.Discard, resp.Body)
	}
	g.tokenSource = "the URL in GOPROXY"
	if req.Header.Get("Authorization") == "" {
		g.tokenSource = c.http.Source(ctx, req.URL)
	}
	result := &response{status: resp.StatusCode, header: resp.Header, body: body, tls: resp.TLS}
	if strings.Contains(resp.Header.Get("Cache-Status"), "fwd=stale") {
		result.staleAge, _ = time.ParseDuration(resp.Header.Get("Age") + "s")
	}
	return result, err
}

// proxyVariable returns a variable such as NO_PROXY, which may also be set in lowercase.
func (c *checker) proxyVariable(name string) string {
	return cmp.Or(c.Getenv(name), c.Getenv(strings.ToLower(name)))
}

// httpProxy returns the HTTP proxy that the environment selects for u, or nil.
func (c *checker) httpProxy(u *url.URL) (*url.URL, error) {
	config := httpproxy.Config{HTTPProxy: c.proxyVariable("HTTP_PROXY"), HTTPSProxy: c.proxyVariable("HTTPS_PROXY"), NoProxy: c.proxyVariable("NO_PROXY")}
	return config.ProxyFunc()(u)
}

// newClient returns a client that sends the same credentials as the go command.
func (c *checker) newClient() *httpclient.Client {
	t := httpclient.NewTransport()
	t.DialContext, t.DisableKeepAlives = c.Dial, true
	t.TLSClientConfig = &tls.Config{RootCAs: c.Roots, Time: c.Now, MinVersion: tls.VersionTLS12}
	t.Proxy = func(r *http.Request) (*url.URL, error) { return c.httpProxy(r.URL) }
	return httpclient.New(httpclient.Config{GOAUTH: cmp.Or(c.GoEnv["GOAUTH"], "netrc"), Netrc: c.Netrc, Transport: t, LikeGo: true})
}

// checkGateway checks connectivity, TLS and authentication, and records g's capabilities.
func (c *checker) checkGateway(ctx context.Context, g *gateway) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if proxy, err := c.httpProxy(g.url); err != nil || proxy != nil {
		fix := c.Shell.Export("NO_PROXY=" + strings.TrimPrefix(c.proxyVariable("NO_PROXY")+","+g.url.Hostname(), ","))
		c.report(Note, "HTTP_PROXY", fix, "requests to %s go through an HTTP proxy, which may block or modify them", g)
	}
	database, _, _ := strings.Cut(c.database(), "+")
	resp, err := c.get(ctx, g, "sumdb/"+database+"/supported")
	if err != nil {
		c.reportUnreachable(ctx, g, err)
		return
	}
	g.isRingmod = strings.HasPrefix(resp.header.Get("Cache-Status"), "ringmod")
	g.servesSumdb = resp.status == http.StatusOK && !resp.isWebPage()
	c.checkClock(resp)
	if resp.tls != nil {
		c.checkExpiry(g, resp.tls.PeerCertificates[0].NotAfter)
	}
	switch {
	case resp.status == http.StatusBadRequest && g.url.Scheme == "http" && c.usesTLS(ctx, g):
		c.report(g.probeVerdict(), "GOPROXY", c.replaceEntryCommand(g.entry, "https://"+g.url.Host+g.url.Path), "%s uses HTTPS, not HTTP", g)
	case resp.status == http.StatusUnauthorized || resp.status == http.StatusForbidden:
		c.reportAuthFailure(ctx, g, resp)
	case resp.status >= http.StatusBadRequest && resp.status != http.StatusNotFound && resp.status != http.StatusGone:
		g.isDown = resp.status >= http.StatusBadGateway && !g.isRingmod
		c.report(g.probeVerdict(), "GOPROXY", "", "%s returned %d: %s", g, resp.status, resp.text())
	case resp.isWebPage():
		c.report(g.probeVerdict(), "GOPROXY", "", "%s returned a web page, such as a sign-in page; check the URL and your credentials", g)
	case !g.isRingmod:
		g.usable = true
		c.report(Note, "GOPROXY", "", "%s is reachable, but is not a ringmod gateway", g)
	default:
		c.checkReady(ctx, g)
		c.checkToken(ctx, g)
	}
}

// checkToken finds an unknown token, which a gateway ignores in requests that need none.
func (c *checker) checkToken(ctx context.Context, g *gateway) {
	if g.tokenSource == "" {
		return
	}
	if resp, err := c.get(ctx, g.base(), strings.TrimPrefix(oidc.SetupPath, "/")); err == nil && resp.status == http.StatusUnauthorized {
		c.reportAuthFailure(ctx, g, resp)
		g.tokenSource = ""
	}
}

func (c *checker) checkReady(ctx context.Context, g *gateway) {
	g.usable = true
	resp, err := c.get(ctx, g.base(), "readyz")
	switch {
	case err != nil:
		c.reportUnreachable(ctx, g, err)
	case resp.status != http.StatusOK:
		c.report(Note, "GOPROXY", "", "%s is reachable, but reports %q; ask its operators to run 'ringmod status'", g, resp.text())
	default:
		c.report(OK, "GOPROXY", "", "%s is a ringmod gateway and is ready", g)
	}
}

func (c *checker) checkClock(resp *response) {
	gatewayTime, err := http.ParseTime(resp.header.Get("Date"))
	if skew := c.Now().Sub(gatewayTime).Round(time.Minute); err == nil && skew.Abs() >= maxClockSkew {
		c.report(Note, "clock", c.Shell.SyncClock(), "differs from the gateway's by %v, which can break certificate verification", skew)
	}
}

func (c *checker) newRequest(ctx context.Context, g *gateway, name string) (*http.Request, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, g.url.Scheme+"://"+g.url.Host+g.url.Path+"/"+name, nil)
	if err != nil {
		return nil, err
	}
	if t, _ := target.Parse(name); t.Path != "" && c.isPrivate(t.Path) {
		req.Header.Set("Disable-Module-Fetch", "true")
		req.Header.Set(privacy.Header, "true")
	}
	if user := g.url.User; user != nil && g.url.Scheme == "https" {
		password, _ := user.Password()
		req.SetBasicAuth(user.Username(), password)
	}
	return req, nil
}
