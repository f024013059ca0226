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
	"github.com/ringmod/ringmod/internal/plain"
)

const (
	patience  = 10 * time.Second // for a first answer
	fetchTime = 90 * time.Second // for a module that the gateway fetches
	endsSoon  = 14 * 24 * time.Hour
	clockSkew = 5 * time.Minute
)

// gateway is an entry of GOPROXY that may be asked.
type gateway struct {
	entry

	url     *url.URL
	next    bool // another entry follows
	ringmod bool
	serves  bool // the checksum database
	usable  bool

	signedIn bool // the last request had credentials
}

func (g *gateway) String() string { return g.url.Redacted() }

// base returns the gateway without the prefixes that apply only to module requests.
func (g *gateway) base() *gateway { return &gateway{url: gatewayclient.BaseURL(g.url)} }

// trouble is the verdict on a gateway that fails: behind "|" the go command goes on.
func (g *gateway) trouble() Verdict {
	if g.next && g.Sep == "|" {
		return Note
	}
	return Fail
}

// answer is what a gateway has said.
type answer struct {
	status int
	header http.Header
	body   []byte // the first 64 KiB; all was read
	tls    *tls.ConnectionState
}

// text returns what an answer says to people.
func (a *answer) text() string { return plain.Line(string(a.body), 640) }

// get asks a gateway as the go command does: by way of a proxy if one is set, and with a login
// by HTTPS alone.
func (x *exam) get(ctx context.Context, g *gateway, name string) (*answer, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, g.url.Scheme+"://"+g.url.Host+g.url.Path+"/"+name, nil)
	if err != nil {
		return nil, err
	}
	if user := g.url.User; user != nil && g.url.Scheme == "https" {
		password, _ := user.Password()
		req.SetBasicAuth(user.Username(), password)
	}
	resp, err := x.http.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	if err == nil {
		_, err = io.Copy(io.Discard, resp.Body)
	}
	g.signedIn = req.Header.Get("Authorization") != "" || x.http.HasCredentials(ctx, req.URL)
	return &answer{resp.StatusCode, resp.Header, body, resp.TLS}, err
}

// between returns the proxy through which requests for u go, nil where there is none.
func (x *exam) between(u *url.URL) (*url.URL, error) {
	either := func(name string) string {
		if value := x.Getenv(name); value != "" {
			return value
		}
		return x.Getenv(strings.ToLower(name))
	}
	c := httpproxy.Config{HTTPProxy: either("HTTP_PROXY"), HTTPSProxy: either("HTTPS_PROXY"), NoProxy: either("NO_PROXY")}
	return c.ProxyFunc()(u)
}

// newClient returns a client that tries the netrc file even if GOAUTH omits it, unless GOAUTH is off.
func (x *exam) newClient() *httpclient.Client {
	t := httpclient.NewTransport()
	t.DialContext, t.DisableKeepAlives = x.Dial, true
	t.TLSClientConfig = &tls.Config{RootCAs: x.Roots, Time: x.Now, MinVersion: tls.VersionTLS12}
	t.Proxy = func(r *http.Request) (*url.URL, error) { return x.between(r.URL) }
	return httpclient.New(httpclient.Config{GOAUTH: cmp.Or(x.Go["GOAUTH"], "netrc") + ";netrc", Netrc: x.Netrc, Transport: t, LikeGo: true})
}

// examine asks whether a gateway answers, and how.
func (x *exam) examine(ctx context.Context, g *gateway) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if proxy, err := x.between(g.url); err != nil || proxy != nil {
		paste := x.Shell.Export("NO_PROXY=" + strings.TrimPrefix(x.Getenv("NO_PROXY")+","+g.url.Hostname(), ","))
		x.say(Note, "HTTP_PROXY", paste, "requests to %s go through an HTTP proxy, which may block or modify them", g)
	}
	database, _, _ := strings.Cut(x.database(), "+")
	a, err := x.get(ctx, g, "sumdb/"+database+"/supported")
	if err != nil {
		x.unreachable(ctx, g, err)
		return
	}
	g.ringmod = strings.HasPrefix(a.header.Get("Cache-Status"), "ringmod")
	g.serves = a.status == http.StatusOK
	x.clock(a)
	if a.tls != nil {
		x.ends(g, a.tls.PeerCertificates[0].NotAfter)
	}
	switch {
	case a.status == http.StatusBadRequest && g.url.Scheme == "http" && x.speaksTLS(ctx, g):
		x.say(g.trouble(), "GOPROXY", x.instead(g.entry, "https://"+g.url.Host+g.url.Path), "%s uses HTTPS, not HTTP", g)
	case a.status == http.StatusUnauthorized || a.status == http.StatusForbidden:
		x.refused(g, a)
	case a.status >= http.StatusBadRequest && a.status != http.StatusNotFound && a.status != http.StatusGone:
		x.say(g.trouble(), "GOPROXY", "", "%s returned %d: %s", g, a.status, a.text())
	case !g.ringmod:
		g.usable = true
		x.say(Note, "GOPROXY", "", "%s is reachable, but is not a ringmod gateway", g)
	default:
		x.ready(ctx, g)
	}
}

// ready asks whether a gateway can serve now.
func (x *exam) ready(ctx context.Context, g *gateway) {
	g.usable = true
	a, err := x.get(ctx, g.base(), "readyz")
	switch {
	case err != nil:
		x.unreachable(ctx, g, err)
	case a.status != http.StatusOK:
		x.say(Note, "GOPROXY", "", "%s is reachable, but not ready: %s; ask its operators to run 'ringmod status'", g, a.text())
	default:
		x.say(OK, "GOPROXY", "", "%s is a ringmod gateway and is ready", g)
	}
}

// clock compares the time of this machine with that of a gateway.
func (x *exam) clock(a *answer) {
	theirs, err := http.ParseTime(a.header.Get("Date"))
	if off := x.Now().Sub(theirs).Round(time.Minute); err == nil && off.Abs() >= clockSkew {
		x.say(Note, "clock", x.Shell.SetClock(), "differs from the gateway's by %v, which can break certificate verification", off)
	}
}
