package gateway

import (
	"context"
	"net/http"
	"time"

	"github.com/ringmod/ringmod/gateway/authz"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/config/patterns"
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
		x.unsettled = g.awaitPermissions(ctx, x, rt) != nil
		return true
	}
	err := g.awaitPermissions(x.r.Context(), x, rt)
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

// awaitPermissions waits for the settings. If x is for a listing from which the private modules must be omitted,
// it also waits for their patterns. A file needs no such wait, because its node says whether it is private.
func (g *Gateway) awaitPermissions(ctx context.Context, x *exchange, rt *route) error {
	if err := g.cfg.Settings.Await(ctx); err != nil {
		return err
	}
	lists := rt.check == checkOptional || rt.check == checkValid || rt.check == checkEnumerate
	if lists && g.cfg.AwaitPrivate != nil && g.authz.PublicOnly(ctx, x.sender()) {
		return g.cfg.AwaitPrivate(ctx)
	}
	return nil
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
func (g *Gateway) authorizePrivate(x *exchange) bool {
	err := g.confirmTokens(x)
	if err == nil && g.authz.PublicOnly(x.r.Context(), x.sender()) { // the gateway may not have the node's patterns yet
		err = authz.ErrNoGrant
	}
	if err != nil {
		g.deny(x, resource{}, err)
	}
	return err == nil
}

// confirmTokens waits until the settings are confirmed. The request may have waited for a node, so it is authorized
// again if the tokens have changed meanwhile.
func (g *Gateway) confirmTokens(x *exchange) error {
	if g.cfg.Settings == nil {
		return nil
	}
	err := g.cfg.Settings.AwaitConfirmed(x.r.Context())
	if tokens := g.cfg.Settings.Snapshot().Tokens; err == nil && tokens != x.tokens {
		d := g.authz.Authorize(x.r.Context(), &authz.Request{Action: authz.Read, Client: x.sender(), Module: x.target.Path})
		x.tokens, x.reader, x.restricted, err = tokens, d.Reader, d.Restricted, d.Err
	}
	return err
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

func (g *Gateway) privatePatterns() string { return patterns.Join(g.authz.Private()) }

func (c *Config) gatewayURLs() []string {
	if c.Settings == nil {
		return nil
	}
	return c.Settings.Snapshot().URLs
}
