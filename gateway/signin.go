package gateway

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/ringmod/ringmod/gateway/cookies"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

const (
	signInPrefix = "/-/sign-in/"
	noSignIn     = "not found: this gateway has no sign-in line in --auth-file"
	maxExchange  = 256 << 10 // bytes; two tokens with 2,000 groups each
)

// serveSignInClient tells 'ringmod login' where to sign in.
func (g *Gateway) serveSignInClient(x *exchange, _ resource) {
	client, _, ok := g.cfg.Access.SignInClients(x.r.Context())
	if !ok {
		x.reject(http.StatusNotFound, noSignIn)
		return
	}
	g.writeSetup(x, client)
}

// serveSetup tells 'ringmod login' how to configure the go command.
func (g *Gateway) serveSetup(x *exchange, _ resource) { g.writeSetup(x, oidc.Client{}) }

func (g *Gateway) writeSetup(x *exchange, client oidc.Client) {
	if v, ok := g.viewer(x, checkValid); ok {
		x.writeJSON(oidc.ClientResponse{
			Client: client, Reader: x.reader, Gateways: g.cfg.gatewayURLs(), Private: g.cfg.visiblePrivate(v),
			Tokens: g.cfg.Access.HasTokens(x.r.Context()), Anonymous: len(v.Read) > 0 && x.r.Header.Get("Authorization") == "",
		})
	}
}

// serveSignInToken exchanges an ID token for a sign-in token.
func (g *Gateway) serveSignInToken(x *exchange, _ resource) {
	req, ok := readExchange(x)
	if !ok {
		return
	}
	if _, _, ok := g.cfg.Access.SignInClients(x.r.Context()); !ok {
		x.reject(http.StatusNotFound, noSignIn)
		return
	}
	resp, err := g.cfg.Access.Exchange(x.r.Context(), req)
	switch _, hasStatus := errors.AsType[*cacheapi.Error](err); {
	case err == nil:
		x.reader = resp.Reader
		x.writeJSON(resp)
	case errors.Is(err, oidc.ErrNoExchange):
		x.reject(http.StatusNotImplemented, err.Error())
	case hasStatus:
		x.fail(err)
	default:
		x.Header().Set("Www-Authenticate", `Bearer realm="ringmod"`)
		x.reject(http.StatusUnauthorized, err.Error())
	}
}

// readExchange reads the request's body. If the request is invalid, it writes the response and returns false.
func readExchange(x *exchange) (req oidc.ExchangeRequest, ok bool) {
	if x.r.Method != http.MethodPost {
		limitUnreadBody(x)
		x.Header().Set("Allow", http.MethodPost)
		x.reject(http.StatusMethodNotAllowed, "method not allowed: send the ID token with POST")
		return req, false
	}
	conn := http.NewResponseController(x.ResponseWriter)
	_ = conn.SetReadDeadline(time.Now().Add(bodyTimeout))
	data, err := io.ReadAll(http.MaxBytesReader(x.ResponseWriter, x.r.Body, maxExchange))
	if err != nil || json.Unmarshal(data, &req) != nil || req.IDToken == "" || req.LifetimeSeconds < 0 {
		x.reject(http.StatusBadRequest, "the body must be a JSON object of at most 256 KiB, with id_token and no negative lifetime_seconds")
		return req, false
	}
	_ = conn.SetReadDeadline(time.Time{}) // or it would cancel the request while the provider is slow
	return req, true
}

func (x *exchange) writeJSON(v any) {
	x.Header().Set("Content-Type", "application/json")
	x.Header().Set("Cache-Control", "no-store")
	if err := json.NewEncoder(x).Encode(v); err != nil {
		x.abort(err)
	}
}

// useCookie makes a browser's token the credentials of a request that changes nothing. If the token has expired, lacks a claim for
// a block or has an unknown key, and the person is opening a page, it redirects to the provider, where they are probably still signed in,
// and returns false. A token in its grace period is used instead, because the provider is down.
func (g *Gateway) useCookie(x *exchange, rt *route, path string) bool {
	at := displayAddress(g.cfg.PublicURL, x.r)
	if isSignedOut(x.r, cookies.Jar(at), path) {
		x.r = x.r.Clone(x.r.Context())
		x.r.Header.Del("Authorization")
	}
	r := x.r
	readOnly := r.Method == http.MethodGet || r.Method == http.MethodHead
	unused := x.unsettled || rt.check == checkPublic
	if unused || !readOnly || len(r.Header["Authorization"]) > 0 || strings.HasPrefix(path, signInPrefix) {
		return true
	}
	raw := cookies.Jar(at).Token(r)
	token, err := oidc.ParseUnverified(raw)
	if _, _, ok := g.cfg.Access.SignInClients(r.Context()); !ok || err != nil {
		return true
	}
	x.r = r.Clone(r.Context())
	x.r.Header.Set("Authorization", "Bearer "+raw)
	opensPage := rt.kind == kindUI && r.Header.Get("Sec-Fetch-Mode") == "navigate"
	if !opensPage {
		return true
	}
	v, verdict := g.cfg.Access.Identify(r.Context(), x.r.Header)
	lapsed, foreign := token.Expired() && v.Name == "", errors.Is(verdict.Err, oidc.ErrSignInToken)
	unchecked := errors.Is(verdict.Err, oidc.ErrUnchecked) && oidc.IsSignInToken(raw) && !token.IsJustIssued() // or the next one would be no better
	if !lapsed && !foreign && !unchecked {
		return true
	}
	next := url.URL{Path: path, RawQuery: r.URL.RawQuery}
	query := url.Values{"next": {next.String()}}
	if foreign && token.IsJustIssued() { // this address leads to several clusters, so another sign-in token would not help
		query.Set("id-token", "true")
	}
	x.Header().Set("Cache-Control", "no-store")
	http.Redirect(x, r, at.Path+signInPrefix+"start?"+query.Encode(), http.StatusSeeOther)
	return false
}

// isSignedOut reports whether a browser still sends the static token with which its user has signed out.
func isSignedOut(r *http.Request, jar cookies.Jar, path string) bool {
	_, _, isStatic := r.BasicAuth()
	state := jar.Basic(r)
	signsIn := state == cookies.BasicRejected && path == "/" && r.URL.Query().Has(cookies.SignInParameter)
	return isStatic && state != cookies.BasicInUse && !signsIn
}
