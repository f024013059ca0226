package gateway

import (
	"errors"
	"strings"

	"github.com/ringmod/ringmod/gateway/authz"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

const noGrant = "private modules need a grant, and this proxy has no token file: ask its operator for a token in --auth-file, " +
	"or for the line 'anyone - *' there, which lets every client read them"

// authorize reports whether the request passes a route's check. If not, it writes the response.
func (g *Gateway) authorize(x *exchange, c check, res resource) bool {
	req := authz.Request{Action: authz.Read, Client: x.sender(), Object: res.object, Module: res.module, CachedOnly: res.mode == cacheapi.OnlyIfCached}
	switch c {
	case checkPublic, checkPublish, checkSignature, checkIDToken:
		return true
	case checkOptional, checkValid:
		v, ok := g.viewer(x, c)
		x.reader, x.restricted = v.Name, v.Name != ""
		return ok
	case checkEnumerate:
		req.Action = authz.Enumerate
	case checkRead:
	}
	ctx := x.r.Context()
	if g.cfg.Policy.HasRules() { // a rule may need a file from upstream
		ctx = x.fetchContext()
	}
	d := g.authz.Authorize(ctx, &req)
	x.reader, x.restricted = d.Reader, d.Restricted
	x.verdict = d.Verdict
	x.hasRules = g.cfg.Policy.HasRules()
	if d.Err != nil {
		g.deny(x, res, d.Err)
	}
	return d.Err == nil
}

// viewer returns the client's permissions. If c does not admit its token, it writes the response and
// returns false.
func (g *Gateway) viewer(x *exchange, c check) (viewer.Viewer, bool) {
	if x.unsettled || c == checkPublic {
		return viewer.Viewer{}, true
	}
	v, err := g.authz.Viewer(x.r.Context(), x.sender())
	v = g.withoutUnconfirmed(v)
	if err == nil {
		return v, true
	}
	if c == checkOptional && cacheapi.ReasonOf(err) != cacheapi.Busy {
		return v, true
	}
	g.deny(x, resource{}, err)
	return v, false
}

// deny responds to a request that Authorize rejected. The response to a rejected token does not
// reveal whether the module exists.
func (g *Gateway) deny(x *exchange, res resource, reason error) {
	limitUnreadBody(x)
	if res.object != "" && !g.identify(x, res.object) {
		return
	}
	switch {
	case errors.Is(reason, authz.ErrNoToken), errors.Is(reason, authz.ErrUnknownToken):
		g.challenge(x, reason)
	case errors.Is(reason, authz.ErrForbidden):
		x.fail(&cacheapi.Error{Reason: cacheapi.Denied, Text: "token " + x.reader + " has no access to this module; ask the proxy's operator to grant it in --auth-file"})
		x.outcome = bypass
	case errors.Is(reason, authz.ErrNoGrant):
		x.fail(&cacheapi.Error{Reason: cacheapi.Denied, Text: noGrant})
		x.outcome = bypass
	case errors.Is(reason, authz.ErrDeniedByRule):
		g.denyByRule(x, res.mode)
	default:
		x.fail(reason)
	}
}

// makePrivate rewrites a Cache-Control value so that shared caches do not store the response.
func makePrivate(values []string) []string {
	if len(values) != 1 {
		return noStoreValue
	}
	if values[0] == "no-cache" { // it allows storage if the credentials are a cookie
		return []string{"private, no-cache"}
	}
	rest, public := strings.CutPrefix(values[0], "public")
	if !public {
		return values
	}
	return []string{"private" + rest}
}
