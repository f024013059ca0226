package gatewayclient

import (
	"context"
	"io"
	"net/http"
	"strings"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/privacy"
	"github.com/ringmod/ringmod/internal/textfmt"
)

// Get downloads an object as the go command does. Its errors are of type *cache.Error.
func (c *Client) Get(ctx context.Context, r cache.Request) (*cache.Object, error) {
	u := *c.url
	u.Path = strings.TrimSuffix(u.Path, "/") + "/" + r.Target.String()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), http.NoBody)
	if err != nil {
		return nil, &cache.Error{Reason: cache.Malformed, Err: err}
	}
	if c.private.Match(r.Target.Path) {
		if r.Target.Kind.Sumdb() {
			return nil, &cache.Error{Reason: cache.Denied, Text: "the module is private"}
		}
		req.Header.Set("Disable-Module-Fetch", "true")
		req.Header.Set(privacy.Header, "true")
	}
	resp, err := c.Do(req)
	if err != nil {
		return nil, &cache.Error{Reason: cache.Broken, Err: err}
	}
	if resp.StatusCode == http.StatusOK {
		obj := &cache.Object{Size: resp.ContentLength, Source: cache.Peer, Body: resp.Body}
		if from := resp.Header.Get("Cache-Status"); strings.HasSuffix(from, "hit; detail=edge") || strings.HasSuffix(from, "hit; detail=memory") {
			obj.Source = cache.Edge
		}
		return obj, nil
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxMessage))
	switch text := textfmt.Line(string(body), maxMessage); resp.StatusCode {
	case http.StatusNotFound, http.StatusGone:
		return nil, &cache.Error{Reason: cache.NotFound, Text: text}
	case http.StatusForbidden:
		return nil, &cache.Error{Reason: cache.Denied, Text: text}
	}
	return nil, &cache.Error{Reason: cache.Broken, Err: c.statusError(resp, body)}
}
