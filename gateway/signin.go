package gateway

import (
	"encoding/json"
	"net/http"
	"net/url"
	"strings"

	"github.com/ringmod/ringmod/internal/oidc"
	"github.com/ringmod/ringmod/internal/oidc/cookies"
)

const signInPrefix = "/-/sign-in/"

// serveSignInClient tells 'ringmod login' where to sign in.
func (g *Gateway) serveSignInClient(x *exchange, _ resource) {
	client, _, ok := g.cfg.Access.SignInClients(x.r.Context())
	if !ok {
		x.reject(http.StatusNotFound, "not found: this gateway has no sign-in line in --auth-file")
		return
	}
	x.Header().Set("Content-Type", "application/json")
	x.Header().Set("Cache-Control", "no-store")
	if err := json.NewEncoder(x).Encode(oidc.ClientResponse{Client: client, Reader: x.reader}); err != nil {
		x.abort(err)
	}
}

// useCookie makes a browser's ID token the credentials of a request that changes nothing. If the token has expired
// and the person is opening a page, it redirects to the provider, where they are probably still signed in, and returns false.
func (g *Gateway) useCookie(x *exchange, rt *route, path string) bool {
	r := x.r
	readOnly := r.Method == http.MethodGet || r.Method == http.MethodHead
	if !readOnly || len(r.Header["Authorization"]) > 0 || strings.HasPrefix(path, signInPrefix) {
		return true
	}
	at := displayAddress(g.cfg.PublicURL, r)
	raw := cookies.Jar(at).Token(r)
	token, err := oidc.ParseUnverified(raw)
	if _, _, ok := g.cfg.Access.SignInClients(r.Context()); !ok || err != nil {
		return true
	}
	if token.Expired() && rt.kind == kindUI && r.Header.Get("Sec-Fetch-Mode") == "navigate" {
		next := url.URL{Path: path, RawQuery: r.URL.RawQuery}
		x.Header().Set("Cache-Control", "no-store")
		http.Redirect(x, r, at.Path+signInPrefix+"start?next="+url.QueryEscape(next.String()), http.StatusSeeOther)
		return false
	}
	x.r = r.Clone(r.Context())
	x.r.Header.Set("Authorization", "Bearer "+raw)
	return true
}
