package gateway

import (
	"errors"
	"net/http"

	"github.com/ringmod/ringmod/gateway/authz"
	"github.com/ringmod/ringmod/internal/target"
)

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
	if _, ok := errors.AsType[*authz.InvalidTokenError](reason); ok {
		x.reject(http.StatusUnauthorized, what+": "+reason.Error())
		return
	}
	if _, _, ok := g.cfg.Access.SignInClients(x.r.Context()); ok && errors.Is(reason, authz.ErrNoToken) {
		x.reject(http.StatusUnauthorized, what+": "+reason.Error()+": run 'ringmod login "+at.URL()+"'"+hint)
		return
	}
	// The go command matches netrc entries by host and port, and uses the first (cmd/go/internal/auth).
	if errors.Is(reason, authz.ErrUnknownToken) {
		x.reject(http.StatusUnauthorized, what+": "+reason.Error()+": replace the token in the first 'machine "+at.Host+"' entry of ~/.netrc"+
			", with 'ringmod login', or wherever 'ringmod doctor' finds it"+hint)
		return
	}
	x.reject(http.StatusUnauthorized, what+": "+reason.Error()+": add 'machine "+at.Host+" login token password TOKEN' to ~/.netrc"+
		", or set GOPROXY=https://token:TOKEN@"+at.Host+at.Path+hint)
}
