package upstream

import (
	"context"
	"errors"
	"strings"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/source/outcomes"
	"github.com/ringmod/ringmod/internal/target"
)

// VCS fetches from version control. *direct.Direct implements it. Errors are *cacheapi.Error values.
type VCS interface {
	// Fetch returns the module file t.
	Fetch(ctx context.Context, t target.Target, o cacheapi.Options) (*Response, error)
	// Refs returns the commit of each tag in the repository at url, which has the module path.
	Refs(ctx context.Context, path, url string, o cacheapi.Options) (map[string]string, error)
}

// Refs returns the commit of each tag in the repository at url. It delegates to Config.VCS.
func (c *Client) Refs(ctx context.Context, path, url string, o cacheapi.Options) (map[string]string, error) {
	switch {
	case c.Offline():
		return nil, offError()
	case c.cfg.VCS == nil:
		return nil, noRefsError()
	}
	return c.cfg.VCS.Refs(ctx, path, url, o)
}

func noRefsError() error {
	return &cacheapi.Error{Reason: cacheapi.Broken, Source: "direct", Text: "listing repository tags is not supported by this process"}
}

// fromVCS fetches t from version control. best is the error from the preceding entries, or nil.
func (c *Client) fromVCS(ctx context.Context, best *cacheapi.Error, t target.Target, o cacheapi.Options) (*Response, error) {
	if c.cfg.VCS == nil {
		return nil, noDirectError(best, t)
	}
	o.ProxiesLack = best != nil && best.Reason.Absent() && c.SourceOf(t.Path) != egress.Repository(t.Path)
	resp, err := c.cfg.VCS.Fetch(ctx, t, o)
	switch {
	case err == nil:
		resp.Delivery = &outcomes.Delivery{Record: c.cfg.Hosts.Outcomes().Of(string(egress.Repository(t.Path))), File: t.String()}
		return resp, nil
	case best != nil && best.Reason.Absent() && errors.Is(err, ErrNoHost):
		return nil, best
	}
	failure := cacheapi.Details(worse(best, asError(err)))
	if failure.Reason.Absent() && errors.Is(err, ErrRefused) { // unlike a proxy's 410, it names the fix
		return nil, err
	}
	isHostFailure := failure.Reason == cacheapi.Broken || failure.Reason == cacheapi.Slow
	proxiesFailed := best != nil && !best.Reason.Absent() && !best.Mistyped
	if isHostFailure && !proxiesFailed && c.namesUnknownHost(t, o) {
		failure.Mistyped = true
	}
	return nil, failure
}

// namesUnknownHost reports whether t looks for a module on a host that only clients have named. A node
// that has never fetched anything may instead be unable to reach any host.
func (c *Client) namesUnknownHost(t target.Target, o cacheapi.Options) bool {
	host, _, _ := strings.Cut(t.Path, "/")
	return pkgpath.Possible(t) && c.cfg.Prober.IsUnknown(host) && (o.ProxiesLack || c.cfg.Prober.HasSamples())
}

func noDirectError(best *cacheapi.Error, t target.Target) *cacheapi.Error {
	switch {
	case best == nil:
		return &cacheapi.Error{Reason: cacheapi.Broken, Source: "direct", Text: "cannot fetch " + t.Path +
			" from version control: this requires a node, and none is available"}
	case best.Reason.Absent():
		e := *best
		e.Text += " (\"direct\" was not tried)"
		return &e
	default:
		return best
	}
}
