package oidctest

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/go-jose/go-jose/v4"
	"golang.org/x/oauth2"
)

// AccessToken is the access token of every sign-in.
const AccessToken = "opaque-access-token"

// SetPerson makes each sign-in succeed immediately, with these claims. If they are nil, the issuer refuses all grants.
func (i *Issuer) SetPerson(claims Claims) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.person = claims
}

// SetUserInfo sets the claims that the UserInfo endpoint returns in addition to the person's.
func (i *Issuer) SetUserInfo(claims Claims) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.userInfo = claims
}

// RefuseScope makes the issuer list a scope, but refuse the browser sign-ins that request it.
func (i *Issuer) RefuseScope(scope string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.refused = append(i.refused, scope)
}

// Grants returns the number of valid codes and refresh tokens. Each can be used once.
func (i *Issuer) Grants() int {
	i.mu.Lock()
	defer i.mu.Unlock()
	return len(i.grants)
}

func (i *Issuer) grant(request url.Values) string {
	secret := rand.Text()
	i.grants[secret] = request
	return secret
}

// serveSignIn serves the OAuth endpoints. i.mu must be held.
func (i *Issuer) serveSignIn(w http.ResponseWriter, r *http.Request, key jose.JSONWebKey) {
	i.check(r.ParseForm())
	form, out := r.Form, json.NewEncoder(w)
	switch path.Base(r.URL.Path) {
	case "authorize":
		result := url.Values{"state": form["state"]}
		if slices.ContainsFunc(strings.Fields(form.Get("scope")), func(scope string) bool { return slices.Contains(i.refused, scope) }) {
			result.Set("error", "invalid_scope")
		} else {
			result.Set("code", i.grant(form))
		}
		http.Redirect(w, r, form.Get("redirect_uri")+"?"+result.Encode(), http.StatusSeeOther)
	case "userinfo":
		if r.Header.Get("Authorization") != "Bearer "+AccessToken {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		claims := i.Claims(i.person)
		maps.Copy(claims, i.userInfo)
		i.check(out.Encode(claims))
	case "device":
		i.check(out.Encode(Claims{"device_code": i.grant(form), "user_code": "ABCD-EFGH", "verification_uri": i.URL + "/activate", "interval": 1}))
	case "revoke":
		delete(i.grants, form.Get("token"))
	case "token":
		secret := cmp.Or(form.Get("code"), form.Get("device_code"), form.Get("refresh_token"))
		request := i.grants[secret]
		delete(i.grants, secret)
		proven := form.Has("refresh_token") || request.Get("code_challenge") == oauth2.S256ChallengeFromVerifier(form.Get("code_verifier"))
		if request == nil || i.person == nil || !proven || request.Get("redirect_uri") != form.Get("redirect_uri") {
			w.WriteHeader(http.StatusBadRequest)
			i.check(out.Encode(Claims{"error": "invalid_grant"}))
			return
		}
		claims := Claims{"aud": request.Get("client_id"), "nonce": request.Get("nonce")}
		maps.Copy(claims, i.person)
		i.check(out.Encode(Claims{
			"access_token": AccessToken, "token_type": "Bearer", "id_token": i.Sign(jose.SigningKey{Algorithm: jose.RS256, Key: key}, claims),
			"refresh_token": i.grant(url.Values{"client_id": request["client_id"]}),
		}))
	default:
		http.NotFound(w, r)
	}
}
