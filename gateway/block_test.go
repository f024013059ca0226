package gateway_test

import (
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
)

// withoutAddress removes the address from an ID token.
var withoutAddress = claims{"email": nil, "email_verified": nil}

// exchangeWithUserInfo returns the sign-in token, if any, for an ID token and a valid access token.
func (c *company) exchangeWithUserInfo(changes claims, want int) string {
	c.t.Helper()
	return c.exchange(oidc.ExchangeRequest{IDToken: c.idToken(changes), AccessToken: oidctest.AccessToken}, want).Token
}

// inOldFormat returns a sign-in token with only those of its claims that release 0.7.0 knows.
func (c *company) inOldFormat(token string) string {
	c.t.Helper()
	must := func(err error) {
		if err != nil {
			c.t.Fatal(err)
		}
	}
	payload, err := base64.RawURLEncoding.DecodeString(strings.Split(token, ".")[1])
	must(err)
	var content claims
	must(json.Unmarshal(payload, &content))
	delete(content, "rm_blk")
	delete(content, "rm_clr")
	key := jose.SigningKey{Algorithm: jose.HS256, Key: c.settings.Snapshot().Keys[0].GetSecret()}
	signer, err := jose.NewSigner(key, new(jose.SignerOptions).WithType("ringmod+jwt").WithHeader("kid", "1"))
	must(err)
	old, err := jwt.Signed(signer).Claims(content).Serialize()
	must(err)
	return old
}

func TestBlockMatchesClaimsThatOnlyUserInfoHas(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for block, info := range map[string]claims{
			"email=leaver@example.com":   {"email": "Leaver@example.com", "email_verified": true},
			"email=unproven@example.com": {"email": "unproven@example.com"},
			"email=upn@example.com":      {"preferred_username": "upn@example.com"},
			"claim.oid=AB-1":             {"oid": "ab-1"},
		} {
			c := newCompany(t, peopleFile("", allGrants))
			info["sub"] = "u1"
			c.issuer.SetUserInfo(info)
			token := c.exchangeWithUserInfo(withoutAddress, 200)
			c.get(token, privateFile, 200)

			c.settings.SetTokens(peopleFile("", allGrants) + "block " + block)
			c.get(token, privateFile, 403)
			c.exchangeWithUserInfo(withoutAddress, 403)
			c.get(c.idToken(withoutAddress), privateFile, 401) // clients send it after a 403
			c.exchange(oidc.ExchangeRequest{IDToken: c.idToken(withoutAddress)}, 401)

			c.issuer.SetUserInfo(claims{"sub": "u1"})
			c.get(c.exchangeWithUserInfo(withoutAddress, 200), privateFile, 200)
		}
	})
}

func TestBlockIsNotMissedWhenUserInfoFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, block := range []string{"email=leaver@example.com", "claim.oid=1"} {
			c := newCompany(t, peopleFile("", allGrants))
			c.signIn(nil) // fetches the keys
			c.issuer.SetDown(true)
			token := c.exchangeWithUserInfo(withoutAddress, 200)
			c.get(token, privateFile, 200)

			c.settings.SetTokens(peopleFile("", allGrants) + "block " + block)
			c.get(token, privateFile, 401)
			c.exchangeWithUserInfo(withoutAddress, 503)
			c.get(c.exchangeWithUserInfo(claims{"oid": "2"}, 200), privateFile, 200)
		}
	})
}

func TestClaimBlockReachesTokensThatLackTheClaim(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, peopleFile("", allGrants))
		leaver, colleague := claims{"employee": 7}, claims{"sub": "u2", "employee": 8}
		earlier := c.signIn(leaver)
		c.get(earlier, privateFile, 200)

		c.settings.SetTokens(peopleFile("", allGrants) + "block claim.a=1 claim.b=2 claim.employee=6,7 # left")
		c.get(c.idToken(leaver), privateFile, 403)
		c.settings.SetTokens(peopleFile("", allGrants) + "block claim.employee=7")
		c.get(earlier, privateFile, 401)
		c.exchange(oidc.ExchangeRequest{IDToken: c.idToken(leaver)}, 403)
		c.get(c.idToken(colleague), privateFile, 200)
		time.Sleep(time.Minute)
		current := c.signIn(colleague)
		c.get(c.inOldFormat(current), privateFile, 401)
		if r := do(c.gateway, http.MethodGet, "/-/search", "Cookie", "ringmod-token-0="+earlier, "Sec-Fetch-Mode", "navigate"); r.StatusCode != http.StatusSeeOther {
			t.Errorf("a page got %d, want a new sign-in", r.StatusCode)
		}

		c.issuer.SetDown(true)
		time.Sleep(tokenLife)
		c.get(earlier, publicFile, 401)
		c.settings.SetTokens(peopleFile("", allGrants) + "block claim.employee=7,9")
		c.get(current, publicFile, 200)
		c.settings.SetTokens(peopleFile("", allGrants) + "block claim.employee=7,8")
		c.get(current, publicFile, 403)
	})
}

func TestBlockOfAGroupCoversGroupsThatTheTokenOmits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		file := peopleFile("", "* claim.sub=u1")
		c := newCompany(t, file+"block claim.groups=contractors")
		groups := []string{"interns"}
		for range 200 {
			groups = append(groups, rand.Text())
		}
		token := c.signIn(claims{"groups": groups})
		if len(token) > 512 {
			t.Errorf("the token has %d bytes", len(token))
		}
		c.get(token, privateFile, 200)
		c.settings.SetTokens(file + "block claim.groups=contractors,interns")
		c.get(token, privateFile, 401)
		c.exchangeWithUserInfo(claims{"groups": groups}, 403)
		c.issuer.SetUserInfo(claims{"sub": "u1"})
		sources := claims{"src1": claims{"endpoint": "https://issuer.test/groups"}}
		c.exchangeWithUserInfo(claims{"groups": nil, "_claim_names": claims{"groups": "src1"}, "_claim_sources": sources}, 403)
	})
}

func TestClaimBlockStopsOnlyTheCIJobsThatHaveItsValue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, "")
		c.settings.SetTokens(peopleFile("", allGrants) + c.issuer.Line("ci", "*") + "block claim.repository=Acme/App claim.oid=1 email=a@example.com")
		c.get(c.issuer.Token(nil), privateFile, 403)
		c.get(c.issuer.Token(claims{"repository": "acme/other"}), privateFile, 200)
	})
}

func TestUserInfoGrantsOnlyThroughAVerifiedAddress(t *testing.T) {
	t.Parallel()
	const address = "dev@example.com"
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, "")
		for _, tt := range []struct {
			grant    string
			id, info claims
			want     int
		}{
			{"* domain=example.com", withoutAddress, claims{"email": address, "email_verified": true}, 200},
			{"* domain=example.com", claims{"email": address, "email_verified": nil}, claims{"email": address, "email_verified": true}, 200},
			{"* domain=example.com", withoutAddress, claims{"email": address}, 403},
			{"* domain=example.com", claims{"email": nil}, claims{"email": address}, 403},
			{"* domain=example.com", claims{"email_verified": nil}, claims{"email": "dev@other.test", "email_verified": true}, 403},
			{"* domain=example.com", claims{"email_verified": nil}, claims{"email_verified": true}, 403},
			{"* domain=example.com", claims{"email": address, "email_verified": false}, claims{"email": address, "email_verified": true}, 403},
			{"* group=go claim.email=" + address, withoutAddress, claims{"email": address, "email_verified": false}, 403},
			{"* group=go claim.preferred_username=dev", withoutAddress, claims{"preferred_username": "dev"}, 403},
			{"* claim.hd=example.com", withoutAddress, claims{"hd": "example.com"}, 403},
			{"* claim.oid=1", withoutAddress, claims{"oid": "1"}, 403},
			{"git.example.com/{groups} claim.sub=u1", claims{"email": nil, "groups": nil}, claims{"groups": "secret"}, 403},
		} {
			t.Log(tt)
			c.settings.SetTokens(peopleFile("", "example.com claim.sub=u1", tt.grant) + "block claim.oid=2 claim.hd=other.test claim.groups=other")
			tt.info["sub"] = "u1"
			c.issuer.SetUserInfo(tt.info)
			c.get(c.exchangeWithUserInfo(tt.id, 200), privateFile, tt.want)
		}
	})
}
