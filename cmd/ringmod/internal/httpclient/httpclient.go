// Package httpclient sends the HTTP requests of all commands, with the credentials that GOAUTH provides.
package httpclient

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"
)

const (
	connectTimeout = 15 * time.Second
	maxRedirects   = 10
)

// ErrRedirect reports a redirect that the go command would not follow.
var ErrRedirect = errors.New("redirect from HTTPS to HTTP, or too many redirects")

// Config configures a Client. With the zero value, it adds no credentials and follows no redirects.
type Config struct {
	GOAUTH    string
	Netrc     string            // the file that "netrc" in GOAUTH reads; it need not exist
	Dir       string            // the working directory for GOAUTH commands and a relative Netrc
	Transport http.RoundTripper // nil selects NewTransport()

	// Fallback is a netrc login for the HTTPS URLs for which GOAUTH has no credentials. Set it only
	// for a client that contacts one host.
	Fallback *url.Userinfo

	// LikeGo follows redirects, as the go command does. Otherwise they are returned: following one
	// could turn a PUT into a GET, or send a module or its name to another host.
	LikeGo bool
}

// Client sends requests. Its methods may be called concurrently.
type Client struct {
	http   http.Client
	auth   *authenticator
	likeGo bool
}

// NewTransport returns a transport that honors HTTPS_PROXY. Like that of the go command, it requests
// and decodes gzip, except in range requests.
func NewTransport() *http.Transport {
	return &http.Transport{
		Proxy:                 http.ProxyFromEnvironment,
		DialContext:           (&net.Dialer{Timeout: connectTimeout}).DialContext,
		TLSHandshakeTimeout:   connectTimeout,
		ExpectContinueTimeout: time.Second,
		IdleConnTimeout:       time.Minute,
		MaxIdleConnsPerHost:   256,
		ForceAttemptHTTP2:     true,
	}
}

// New returns a Client. It runs GOAUTH commands only when it first needs credentials.
func New(cfg Config) *Client {
	if cfg.Transport == nil {
		cfg.Transport = NewTransport()
	}
	c := &Client{auth: newAuthenticator(cfg), likeGo: cfg.LikeGo}
	c.http = http.Client{Transport: cfg.Transport, CheckRedirect: c.checkRedirect}
	return c
}

// Close closes idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// HasCommands reports whether GOAUTH has a source of credentials other than netrc.
func (c *Client) HasCommands() bool {
	return slices.ContainsFunc(c.auth.commands, func(words []string) bool { return words[0] != "netrc" })
}

// Source describes where the credentials for u come from, or returns "" if GOAUTH has provided none.
func (c *Client) Source(ctx context.Context, u *url.URL) string {
	if u.Scheme != "https" {
		return ""
	}
	return c.auth.credentials(ctx, u).source
}

// Do sends req. An HTTPS request without credentials of its own gets those that GOAUTH has for its
// URL, and is sent once more if a 4xx response makes GOAUTH provide others. A request with a body
// must therefore set GetBody. Errors omit the URL, which may contain a secret.
func (c *Client) Do(req *http.Request) (*http.Response, error) {
	if req.URL.Scheme != "https" || req.URL.User != nil || req.Header.Get("Authorization") != "" {
		return c.send(req, nil)
	}
	sent := c.auth.credentials(req.Context(), req.URL).header
	resp, err := c.send(req, sent)
	// No credentials resolve the conflict of an upload.
	if err != nil || resp.StatusCode/100 != 4 || resp.StatusCode == http.StatusConflict && req.Method == http.MethodPut {
		return resp, err
	}
	renewed, changed := c.auth.renew(req.Context(), req.URL, sent, resp)
	if !changed {
		return resp, nil
	}
	resp.Body.Close()
	return c.send(req, renewed)
}

func (c *Client) send(req *http.Request, credentials http.Header) (resp *http.Response, err error) {
	req = req.Clone(req.Context())
	maps.Copy(req.Header, credentials)
	if req.GetBody != nil {
		if req.Body, err = req.GetBody(); err != nil {
			return nil, err
		}
	}
	resp, err = c.http.Do(req)
	if withURL, ok := errors.AsType[*url.Error](err); ok {
		err = withURL.Err
	}
	return resp, err
}

// checkRedirect keeps TLS, and keeps credentials from other hosts.
func (c *Client) checkRedirect(req *http.Request, via []*http.Request) error {
	switch {
	case !c.likeGo:
		return http.ErrUseLastResponse
	case len(via) >= maxRedirects || via[0].URL.Scheme == "https" && req.URL.Scheme != "https":
		return ErrRedirect
	case req.URL.Host != via[0].URL.Host:
		maps.DeleteFunc(req.Header, func(name string, _ []string) bool {
			return name != "Range" && name != "If-Range" && name != "Accept-Encoding" && name != "User-Agent"
		})
	}
	return nil
}
