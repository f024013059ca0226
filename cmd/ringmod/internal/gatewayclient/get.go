package gatewayclient

import (
	"context"
	"io"
	"net/http"
	"strings"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
)

func (c *Client) objectRequest(ctx context.Context, method, prefix string, t target.Target) (*http.Request, error) {
	u := *c.url
	u.Path = strings.TrimSuffix(u.Path, "/") + "/" + prefix + t.String()
	req, err := http.NewRequestWithContext(ctx, method, u.String(), http.NoBody)
	if err != nil {
		return nil, &cacheapi.Error{Reason: cacheapi.Malformed, Err: err}
	}
	if c.private.Match(t.Path) {
		if t.Kind.Sumdb() {
			return nil, &cacheapi.Error{Reason: cacheapi.Denied, Text: "the module is private"}
		}
		req.Header.Set("Disable-Module-Fetch", "true")
		req.Header.Set(privacy.Header, "true")
	}
	return req, nil
}

// IsStored reports whether an edge has t on its disk. Other gateways answer for the cluster.
func (c *Client) IsStored(ctx context.Context, t target.Target) (bool, error) {
	stored, _, err := c.head(ctx, "", t)
	return stored, err
}

// WasStored is like IsStored, but never causes a fetch. It returns false after an error, and for a file that the gateway has just prefetched.
func (c *Client) WasStored(ctx context.Context, t target.Target) bool {
	stored, prefetched, _ := c.head(ctx, "cached-only/", t)
	return stored && !prefetched
}

func (c *Client) head(ctx context.Context, prefix string, t target.Target) (stored, prefetched bool, _ error) {
	req, err := c.objectRequest(ctx, http.MethodHead, prefix, t)
	if err != nil {
		return false, false, err
	}
	req.Header.Set("Cache-Control", "only-if-cached")
	resp, err := c.Do(req)
	if err != nil {
		return false, false, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusGatewayTimeout {
		return false, false, c.statusError(resp, nil)
	}
	prefetched = strings.HasSuffix(resp.Header.Get("Cache-Status"), "detail=readahead")
	return resp.StatusCode == http.StatusOK, prefetched, nil
}

// Get downloads an object as the go command does. Its errors are of type *cacheapi.Error.
func (c *Client) Get(ctx context.Context, r cacheapi.Request) (*cacheapi.Object, error) {
	req, err := c.objectRequest(ctx, http.MethodGet, "", r.Target)
	if err != nil {
		return nil, err
	}
	resp, err := c.Do(req)
	if err != nil {
		return nil, &cacheapi.Error{Reason: cacheapi.Broken, Err: err}
	}
	if resp.StatusCode == http.StatusOK {
		return &cacheapi.Object{Size: resp.ContentLength, Source: cacheapi.Peer, Body: resp.Body}, nil
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxMessage))
	switch text := textfmt.Line(string(body), maxMessage); resp.StatusCode {
	case http.StatusNotFound, http.StatusGone:
		return nil, &cacheapi.Error{Reason: cacheapi.NotFound, Text: text}
	case http.StatusForbidden:
		return nil, &cacheapi.Error{Reason: cacheapi.Denied, Text: text}
	}
	return nil, &cacheapi.Error{Reason: cacheapi.Broken, Err: c.statusError(resp, body)}
}
