package admincmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const maxPublishResponse = 8 << 20

// publishGateway publishes over HTTP with a token.
type publishGateway struct {
	*gatewayclient.Client

	reason string
}

func (c *Client) publishGateway(ctx context.Context, opts PublishOptions) (*publishGateway, error) {
	client, err := gatewayclient.Open(ctx, opts.Flags, c.Warn)
	if err != nil {
		return nil, err
	}
	g := &publishGateway{client, c.Reason}
	if !g.CanAuthenticate() {
		return nil, g.noToken()
	}
	return g, nil
}

func (g *publishGateway) noToken() error {
	return settings.Usagef("no token for %s: %s", g.URL().Host, gatewayclient.TokenHint)
}

// put uploads the zip of m.
func (g *publishGateway) put(ctx context.Context, m module.Version, content *io.SectionReader) (*ringmodv1.PublishResponse, error) {
	t, err := target.ForVersion(m, target.Zip)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPut, g.URL().JoinPath("-/publish", t.String()).String(), content)
	if err != nil {
		return nil, err
	}
	if g.reason != "" {
		req.URL.RawQuery = url.Values{"reason": {g.reason}}.Encode()
	}
	req.ContentLength = content.Size()
	req.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(io.NewSectionReader(content.Outer())), nil }
	req.Close = true // otherwise net/http uploads even a refused body, so that it can reuse the connection
	req.Header.Set("Content-Type", "application/zip")
	req.Header.Set("Accept", "application/json")
	req.Header.Set("Expect", "100-continue") // avoids the upload if the gateway refuses the request
	if env, _ := goenv.Current(ctx); env.Private().Match(m.Path) {
		req.Header.Set(privacy.Header, "true")
	}
	resp, err := g.Do(req)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return nil, fmt.Errorf("no response from %s within --timeout; it is safe to run the command again", g.URL())
	}
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxPublishResponse))
	if err != nil {
		return nil, fmt.Errorf("reading the response of %s: %w", g.URL(), err)
	}
	return g.result(resp, body)
}

func (g *publishGateway) result(resp *http.Response, body []byte) (*ringmodv1.PublishResponse, error) {
	result := &ringmodv1.PublishResponse{}
	err := protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(body, result)
	if err == nil && result.GetH1() != "" {
		return result, nil
	}
	isPage := strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html")
	switch status := resp.StatusCode; {
	case status == http.StatusUnauthorized && resp.Request.Header.Get("Authorization") == "":
		return nil, g.noToken()
	case status < http.StatusMultipleChoices:
		return nil, fmt.Errorf("%s returned %d but did not confirm the hash; check that --gateway is the URL of a ringmod gateway", g.URL(), status)
	case status < http.StatusBadRequest:
		return nil, fmt.Errorf("%s redirects to %s; set --gateway to the gateway's own URL", g.URL(), Sanitize(resp.Header.Get("Location")))
	case isPage && status == http.StatusRequestEntityTooLarge:
		return nil, fmt.Errorf("a reverse proxy at %s returned 413: raise its limit on request bodies (client_max_body_size in nginx) to 500 MiB", g.URL())
	case isPage:
		return nil, fmt.Errorf("a reverse proxy at %s returned %d with a web page: check that it forwards PUT requests to the gateway", g.URL(), status)
	default:
		return nil, fmt.Errorf("%s returned %d: %s", g.URL(), status, textfmt.Line(string(body), 600))
	}
}
