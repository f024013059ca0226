package gateway

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/gateway/internal/authz"
	"github.com/ringmod/ringmod/internal/query/viewer"
)

// pageSettingsWait is short because load balancers probe "/".
const pageSettingsWait = 2 * time.Second

// awaitSettings waits until the gateway knows the cluster's tokens and rules, if the route depends on them.
// If the request cannot be served, it writes the response and returns false.
func (g *Gateway) awaitSettings(x *exchange, rt *route) bool {
	switch {
	case rt.check == checkPublic, rt.check == checkSignature:
		return true
	case rt.check == checkOptional && rt.path != signInPrefix:
		ctx, cancel := context.WithTimeout(x.r.Context(), pageSettingsWait)
		defer cancel()
		x.unsettled = g.cfg.Settings.Await(ctx) != nil
		return true
	}
	err := g.cfg.Settings.Await(x.r.Context())
	if err == nil {
		x.tokens = g.cfg.Settings.Snapshot().Tokens
		return true
	}
	res, valid := resource{}, true
	if rt.parse != nil { // so that the response and the log name the module
		res, valid = rt.parse(g, x, g.pathOf(x.r))
	}
	if valid {
		g.deny(x, res, err)
	}
	return false
}

// checkConfirmed reports whether an authorized request may proceed, which needs confirmed settings if it is about private
// modules. If not, it writes the response.
func (g *Gateway) checkConfirmed(x *exchange, rt *route, res resource) bool {
	if g.cfg.Settings == nil || g.cfg.Settings.IsConfirmed(x.start) {
		return true
	}
	if rt.check == checkRead {
		if res.object != "" && !g.identify(x, res.object) {
			return false
		}
		return !x.private || g.authorizePrivate(x)
	}
	// A POST request to the API names its modules, and the response says which of them were not checked.
	isPartial := rt.path == apiPrefix && x.r.Method == http.MethodPost
	if !rt.allModules || isPartial {
		return true // see withoutUnconfirmed
	}
	if err := g.cfg.Settings.AwaitConfirmed(x.r.Context()); err != nil && g.privatePatterns() != "" {
		g.deny(x, res, err)
		return false
	}
	return true
}

// authorizePrivate reports whether x may get a file of a private module now. If not, it writes the response.
// The request may have waited for a node, so it is authorized again if the tokens have changed meanwhile.
func (g *Gateway) authorizePrivate(x *exchange) bool {
	if g.cfg.Settings == nil {
		return true
	}
	err := g.cfg.Settings.AwaitConfirmed(x.r.Context())
	if tokens := g.cfg.Settings.Snapshot().Tokens; err == nil && tokens != x.tokens {
		d := g.authz.Authorize(x.r.Context(), &authz.Request{Action: authz.Read, Header: x.r.Header, Module: x.target.Path})
		x.tokens, x.reader, x.restricted, err = tokens, d.Reader, d.Restricted, d.Err
	}
	if err != nil {
		g.deny(x, resource{}, err)
	}
	return err == nil
}

// serveEntry is the only way in which a client gets an entry.
func (g *Gateway) serveEntry(x *exchange, e *entry, o origin) {
	if isPrivate := x.private || e.private; !isPrivate || g.authorizePrivate(x) {
		e.serve(x, o)
	}
}

// withoutUnconfirmed hides the private modules from v unless the settings are confirmed.
func (g *Gateway) withoutUnconfirmed(v viewer.Viewer) viewer.Viewer {
	if g.cfg.Settings == nil || g.cfg.Settings.IsConfirmed(time.Now()) {
		return v
	}
	return v.Without(g.privatePatterns())
}

func (g *Gateway) privatePatterns() string {
	all := strings.Split(g.cfg.Private+","+g.cfg.NodesPrivate(), ",")
	return strings.Join(slices.DeleteFunc(all, func(pattern string) bool { return pattern == "" || pattern == "none" }), ",")
}

func (c *Config) gatewayURLs() []string {
	if c.Settings == nil {
		return nil
	}
	return c.Settings.Snapshot().URLs
}
