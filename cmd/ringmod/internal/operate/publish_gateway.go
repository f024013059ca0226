package operate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"
	"unicode"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/ringmod/ringmod/internal/config/netrc"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/plain"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	maxTokenFile       = 64 << 10
	maxPublishResponse = 8 << 20
)

// publishGateway publishes over HTTP with a token.
type publishGateway struct {
	url   *url.URL // without credentials
	token string
}

func (c *Client) publishGateway(ctx context.Context, opts PublishOptions) (*publishGateway, error) {
	u, err := url.Parse(opts.Gateway)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.RawQuery != "" || strings.ContainsAny(opts.Gateway, ",|") {
		return nil, settings.Usagef("--gateway must be one URL, such as https://go.example.com") // the value may contain a password
	}
	token, err := findToken(ctx, u, opts)
	if err != nil {
		return nil, settings.Usagef("%w", err)
	}
	if u.Scheme == "http" && u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback() {
		c.warn("sending the token to %s without encryption; use an https:// URL", u.Host)
	}
	u.User = nil
	return &publishGateway{url: u, token: token}, nil
}

// findToken returns the token from --token-file, RINGMOD_TOKEN, the URL or netrc, in that order.
func findToken(ctx context.Context, u *url.URL, opts PublishOptions) (string, error) {
	if opts.TokenFile != "" {
		return readToken(opts.TokenFile)
	}
	password, _ := u.User.Password()
	if token := cmp.Or(opts.Token, password); token != "" {
		return token, nil
	}
	name := netrc.Path()
	logins, err := netrc.Open(name, slog.New(slog.DiscardHandler))
	if err != nil {
		return "", err
	}
	if login, ok := logins.Now(ctx).For(u); ok {
		return login.Password, nil
	}
	return "", fmt.Errorf("no token for %s: set RINGMOD_TOKEN, use --token-file, or add the host to your netrc file", u.Host)
}

func readToken(name string) (string, error) {
	data, err := textfile.Limit{Bytes: maxTokenFile, Kind: "a token file"}.ReadFile(name)
	if err != nil {
		return "", fmt.Errorf("--token-file: %w", err)
	}
	token := settings.Clean(string(textfile.Decode(data)))
	if token == "" || strings.ContainsFunc(token, unicode.IsSpace) {
		return "", fmt.Errorf("--token-file: %s must contain one token and nothing else", name)
	}
	return token, nil
}

// put uploads the zip of m, whose hash is h1.
func (g *publishGateway) put(ctx context.Context, m module.Version, content *io.SectionReader, h1 string) (*ringmodv1.PublishResponse, error) {
	t, err := target.ForVersion(m, target.Zip)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPut, g.url.JoinPath("-/publish", t.String()).String(), content)
	if err != nil {
		return nil, err
	}
	req.ContentLength = content.Size()
	req.SetBasicAuth("token", g.token)
	req.Header.Set("Content-Type", "application/zip")
	req.Header.Set("Accept", "application/json")
	req.Header.Set("Expect", "100-continue") // a refused request then costs no upload
	client := &http.Client{
		Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, ExpectContinueTimeout: time.Second, DisableKeepAlives: true},
		// Following a redirect would turn the PUT into a GET, or send the module to another host.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	resp, err := client.Do(req)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, fmt.Errorf("no response from %s within --timeout; it is safe to run the command again", g.url)
	}
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxPublishResponse))
	if err != nil {
		return nil, fmt.Errorf("reading the response of %s: %w", g.url, err)
	}
	return g.result(resp, body, h1)
}

func (g *publishGateway) result(resp *http.Response, body []byte, h1 string) (*ringmodv1.PublishResponse, error) {
	result := &ringmodv1.PublishResponse{}
	err := protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(body, result)
	if err == nil && result.GetH1() != "" {
		return result, nil
	}
	// Older gateways respond only with text. The hash distinguishes them from a login page.
	confirmed := strings.Contains(string(body), h1)
	switch status := resp.StatusCode; {
	case status == http.StatusCreated && confirmed:
		return &ringmodv1.PublishResponse{Outcome: ringmodv1.PublishOutcome_PUBLISH_OUTCOME_CREATED, H1: h1}, nil
	case status == http.StatusOK && confirmed:
		return &ringmodv1.PublishResponse{Outcome: ringmodv1.PublishOutcome_PUBLISH_OUTCOME_HELD, H1: h1}, nil
	case status < http.StatusMultipleChoices:
		return nil, fmt.Errorf("%s returned %d but did not confirm the hash; check that --gateway is the URL of a ringmod gateway", g.url, status)
	case status < http.StatusBadRequest:
		return nil, fmt.Errorf("%s redirects to %s; set --gateway to the gateway's own URL", g.url, Words(resp.Header.Get("Location")))
	default:
		return nil, fmt.Errorf("%s returned %d: %s", g.url, status, plain.Line(string(body), 600))
	}
}
