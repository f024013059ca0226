package operate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/plain"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const maxPublishResponse = 8 << 20

// publishGateway publishes over HTTP with a token.
type publishGateway struct {
	url   *url.URL // without credentials
	token string
}

func (c *Client) publishGateway(ctx context.Context, opts PublishOptions) (*publishGateway, error) {
	u, err := opts.URL()
	if err != nil {
		return nil, err
	}
	token, err := opts.FindToken(ctx, u)
	if err != nil {
		return nil, err
	}
	if token == "" {
		return nil, settings.Usagef("no token for %s: %s", u.Host, gatewayclient.TokenHint)
	}
	gatewayclient.WarnUnencrypted(u, c.Warn)
	u.User = nil
	return &publishGateway{url: u, token: token}, nil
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
