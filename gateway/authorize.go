package gateway

import (
	"errors"
	"net/http"
	"strings"

	"github.com/ringmod/ringmod/gateway/internal/authz"
	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
)

// authorize reports whether the request passes a route's check. If not, it writes the response.
func (g *Gateway) authorize(x *exchange, c check, res resource) bool {
	req := authz.Request{Action: authz.Read, Header: x.r.Header, Object: res.object, Module: res.module}
	switch c {
	case checkPublic, checkPublish, checkSignature:
		return true
	case checkOptional:
		x.reader = g.authz.Viewer(x.r.Context(), x.r.Header).Name
		x.guarded = x.reader != ""
		return true
	case checkEnumerate:
		req.Action = authz.Enumerate
	case checkRead:
	}
	d := g.authz.Authorize(x.r.Context(), &req)
	x.reader, x.guarded = d.Reader, d.Restricted
	if d.Err != nil {
		g.deny(x, res, d.Err)
	}
	return d.Err == nil
}

// deny responds to a request that Authorize rejected. The response to a rejected token does not
// reveal whether the module exists.
func (g *Gateway) deny(x *exchange, res resource, reason error) {
	refuseBody(x)
	if res.object != "" && !g.identify(x, res.object) {
		return
	}
	switch {
	case errors.Is(reason, authz.ErrNoToken), errors.Is(reason, authz.ErrUnknownToken):
		g.challenge(x, reason)
	case errors.Is(reason, authz.ErrForbidden):
		x.fail(&cache.Error{Reason: cache.Denied, Text: "token " + x.reader + " has no access to this module; ask the proxy's operator to grant it in --auth-file"})
		x.outcome = bypass
	default:
		x.fail(reason)
	}
}

// challenge responds with 401 and explains how to send a token.
func (g *Gateway) challenge(x *exchange, reason error) {
	what := g.pathOf(x.r)
	if x.target != (target.Target{}) {
		what = x.target.Describe()
	}
	at := addressOf(g.cfg.PublicURL, x.r)
	hint := ""
	if at.Scheme == "http" {
		hint = "; this request used HTTP, but the go command sends tokens only over HTTPS: the gateway needs --tls-cert and --tls-key, or a proxy that terminates TLS"
	}
	x.Header()["Www-Authenticate"] = []string{`Basic realm="ringmod"`}
	// The go command matches netrc entries by host and port (cmd/go/internal/auth).
	x.refuse(http.StatusUnauthorized, what+": "+reason.Error()+": add 'machine "+at.Host+" login token password TOKEN' to ~/.netrc"+
		", or set GOPROXY=https://token:TOKEN@"+at.Host+at.Path+hint)
}

// privately rewrites a Cache-Control value so that shared caches do not store the response.
func privately(values []string) []string {
	if len(values) != 1 {
		return passing
	}
	rest, public := strings.CutPrefix(values[0], "public")
	if !public {
		return values
	}
	return []string{"private" + rest}
}
