package gatewayclient

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/httpclient"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/proxyclient"
	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/config/netrc"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	probeTimeout = 10 * time.Second
	busyDelay    = time.Second
	maxResponse  = 64 << 20
	maxMessage   = 600
)

// ErrNoGateway means that no proxy in GOPROXY responded as a ringmod gateway.
var ErrNoGateway = errors.New("found no ringmod gateway in GOPROXY")

// Client sends requests to a gateway. Its credentials are the first of --token-file, RINGMOD_TOKEN,
// the password in the URL, those that GOAUTH gives the go command, and the host's netrc entry.
type Client struct {
	url  *url.URL      // without credentials
	user *url.Userinfo // takes precedence over GOAUTH
	http *httpclient.Client

	login    *url.Userinfo // from the netrc file, unless GOAUTH is off
	loginErr error
	private  privacy.Patterns // of the go command
}

// Open returns a client for --gateway, without contacting the server.
func Open(ctx context.Context, o Flags, warn func(format string, args ...any)) (*Client, error) {
	u, err := o.URL()
	if err != nil {
		return nil, err
	}
	env, _ := goenv.Current(ctx)
	c := newClient(ctx, u, env)
	return c, c.authenticate(o, u, warn)
}

// Connect returns a client for --gateway or, without that flag, for the first gateway in GOPROXY.
// Other proxies in GOPROXY receive one request, which has no module name and only the credentials
// that are configured for their own host.
func Connect(ctx context.Context, o Flags, warn func(format string, args ...any)) (*Client, error) {
	if o.Gateway != "" {
		c, err := Open(ctx, o, warn)
		if err != nil {
			return nil, err
		}
		isGateway, err := c.probe(ctx)
		if err == nil && !isGateway {
			err = fmt.Errorf("%s is not a ringmod gateway: set --gateway to the URL that you use in GOPROXY", c.url)
		}
		return c, err
	}
	env, _ := goenv.Current(ctx)
	for _, u := range proxyclient.URLs(env["GOPROXY"]) {
		if isPublicMirror(u) { // it may be unreachable
			continue
		}
		c := newClient(ctx, BaseURL(u), env)
		switch isGateway, err := c.probe(ctx); {
		case err != nil:
			warn("skipping an entry of GOPROXY: %v", err)
		case isGateway:
			return c, c.authenticate(o, u, warn)
		}
	}
	return nil, ErrNoGateway
}

func isPublicMirror(u *url.URL) bool { return strings.HasSuffix(u.Hostname(), ".golang.org") }

// newClient returns a client with only the credentials that are configured for u's host and protected by TLS.
func newClient(ctx context.Context, u *url.URL, env goenv.Settings) *Client {
	bare := *u
	bare.User = nil
	c := &Client{url: &bare, private: env.Private()}
	if _, ok := u.User.Password(); ok && u.Scheme == "https" {
		c.user = u.User
	}
	goauth := cmp.Or(strings.TrimSpace(env["GOAUTH"]), "netrc")
	if goauth != "off" {
		c.login, c.loginErr = netrcLogin(ctx, u)
	}
	c.http = httpclient.New(httpclient.Config{GOAUTH: goauth, Netrc: netrc.Path(), Fallback: c.login})
	return c
}

// authenticate adds the credentials that only the user's gateway may receive.
func (c *Client) authenticate(o Flags, u *url.URL, warn func(string, ...any)) error {
	token, err := o.ReadToken()
	switch password, _ := u.User.Password(); {
	case err != nil:
		return err
	case token != "":
		c.user = url.UserPassword("token", token)
	case password != "":
		c.user = u.User
	case c.loginErr != nil && !c.http.HasCommands():
		return c.loginErr
	case u.Scheme == "http": // GOAUTH applies only to HTTPS
		c.user = c.login
	}
	if c.user != nil {
		warnUnencrypted(u, warn)
	}
	return nil
}

// URL returns the gateway's URL without credentials.
func (c *Client) URL() *url.URL { return c.url }

// Close closes idle connections.
func (c *Client) Close() { c.http.Close() }

// probe reports whether the server is a ringmod gateway. It sends a request that the go command sends to every proxy.
func (c *Client) probe(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	resp, err := c.do(ctx, http.MethodGet, c.url.JoinPath("sumdb/sum.golang.org/supported"), nil)
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()
	if fromGateway(resp) {
		return true, nil
	}
	if resp.StatusCode >= http.StatusInternalServerError || resp.StatusCode/100 == 3 {
		return false, c.statusError(resp, nil)
	}
	return false, nil
}

func fromGateway(resp *http.Response) bool {
	return slices.ContainsFunc(resp.Header.Values("Cache-Status"), func(v string) bool { return strings.HasPrefix(v, "ringmod") })
}

func (c *Client) do(ctx context.Context, method string, u *url.URL, body []byte) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, u.String(), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	resp, err := c.Do(req)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, fmt.Errorf("no response from %s in time; check the URL or increase --timeout", c.url)
	}
	return resp, err
}

// CanAuthenticate reports whether the client has a token, or GOAUTH commands that may provide one.
func (c *Client) CanAuthenticate() bool {
	return c.user != nil || c.login != nil || c.url.Scheme == "https" && c.http.HasCommands()
}

// Do sends a request for a path under c.URL with the user's credentials. It follows no redirects.
func (c *Client) Do(req *http.Request) (*http.Response, error) {
	if password, ok := c.user.Password(); ok {
		req.SetBasicAuth(c.user.Username(), password)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, fmt.Errorf("cannot connect to %s: %w", c.url, err)
	}
	return resp, nil
}

// Call requests a route under /-/api/v1/ and decodes the response into result. It sends a GET
// request, or a POST request if body is not nil. Empty query parameters are omitted. While the
// gateway has too many queries, Call retries until ctx ends.
func (c *Client) Call(ctx context.Context, route string, query map[string]string, body, result proto.Message) error {
	u, values := c.url.JoinPath("-/api/v1", route), url.Values{}
	for name, value := range query {
		if value != "" {
			values.Set(name, value)
		}
	}
	u.RawQuery = values.Encode()
	method := http.MethodGet
	var data []byte
	if body != nil {
		var err error
		if data, err = (protojson.MarshalOptions{UseProtoNames: true}).Marshal(body); err != nil {
			return err
		}
		method = http.MethodPost
	}
	for {
		err := c.call(ctx, method, u, data, result)
		if e, ok := errors.AsType[*APIError](err); !ok || e.Code != "resource_exhausted" || work.Sleep(ctx, busyDelay+rand.N(busyDelay)) != nil {
			return err
		}
	}
}

// APIError is an error response of the JSON API.
type APIError struct {
	Code    string `json:"code"`
	Message string `json:"message"`
}

func (e *APIError) Error() string { return textfmt.Line(e.Message, maxMessage) }

func (c *Client) call(ctx context.Context, method string, u *url.URL, body []byte, result proto.Message) error {
	resp, err := c.do(ctx, method, u, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse))
	if err != nil {
		return fmt.Errorf("reading the response of %s: %w", c.url, err)
	}
	if resp.StatusCode != http.StatusOK {
		return c.statusError(resp, data)
	}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(data, result); err != nil {
		return fmt.Errorf("%s returned an invalid response: %s", c.url, textfmt.Line(err.Error(), maxMessage))
	}
	return nil
}

func (c *Client) statusError(resp *http.Response, body []byte) error {
	var api struct{ Error APIError }
	switch status := resp.StatusCode; {
	case json.Unmarshal(body, &api) == nil && api.Error.Message != "":
		return &api.Error
	case status == http.StatusUnauthorized && resp.Request.Header.Get("Authorization") == "":
		return fmt.Errorf("%s requires a token: %s", c.url, TokenHint)
	case status == http.StatusUnauthorized:
		return fmt.Errorf("%s rejected the token from --token-file, RINGMOD_TOKEN, GOAUTH or your netrc file: %s", c.url, textfmt.Line(string(body), maxMessage))
	case status/100 == 3:
		return fmt.Errorf("%s redirects to %s; set --gateway to the gateway's own URL", c.url, textfmt.Line(resp.Header.Get("Location"), maxMessage))
	case status == http.StatusNotFound || status == http.StatusMethodNotAllowed:
		return fmt.Errorf("%s does not serve /-/api/v1/: upgrade the gateway, or forward that path to it", c.url)
	case len(body) == 0:
		return fmt.Errorf("%s returned %d", c.url, status)
	default:
		return fmt.Errorf("%s returned %d: %s", c.url, status, textfmt.Line(string(body), maxMessage))
	}
}
