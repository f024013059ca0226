package gateway_test

import (
	"crypto/rand"
	"encoding/json"
	"math"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
)

const (
	allGrants = "* group=go publish=* admin"
	tokenLife = 5*time.Minute + oidc.Skew
)

func TestSignInTokenDoesNotGrowWithUnusedGroups(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, peopleFile("", allGrants, "* claim.sub=u1 claim.groups=team-*"))
		groups := []string{"go"}
		for range 200 {
			groups = append(groups, "team-"+rand.Text())
		}
		few, many := c.signIn(claims{"groups": groups[:2]}), c.signIn(claims{"groups": groups})
		if len(many) != len(few) || len(many) > 512 {
			t.Errorf("got %d bytes with 2 groups and %d with 201", len(few), len(many))
		}
		c.issuer.SetDown(true)
		c.restart() // a new gateway needs no keys of the provider
		c.get(many, privateFile, 200)
		c.publish(many, 200)
	})
}

func TestAlteredOrForeignSignInTokenIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, peopleFile("", allGrants))
		token := c.signIn(nil)
		c.get(token, publicFile, 200)
		for i := range len(token) {
			c.get(token[:i]+string(token[i]^1)+token[i+1:], publicFile, 401)
			c.get(token[:i], publicFile, 401)
		}
		c.settings = oidctest.NewSettings(peopleFile("", allGrants))
		c.restart()
		c.get(token, publicFile, 401)
	})
}

func TestSignInTokenExpiresWithTheIDTokenAndCannotExtendItself(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, peopleFile("read-only-lifetime=8h", allGrants))
		id := c.idToken(nil)
		resp := c.exchange(oidc.ExchangeRequest{IDToken: id, LifetimeSeconds: 3600}, 200)
		if time.Until(resp.Expiry) != 5*time.Minute || resp.Reader != "dev:Dev@example.com" {
			t.Errorf("got the expiry %v and the reader %q", resp.Expiry, resp.Reader)
		}
		c.exchange(oidc.ExchangeRequest{IDToken: resp.Token}, 401)
		c.exchange(oidc.ExchangeRequest{IDToken: resp.Token, ReadOnly: true, LifetimeSeconds: 3600}, 401)
		time.Sleep(tokenLife - time.Second)
		c.get(resp.Token, publicFile, 200)
		time.Sleep(time.Second)
		c.get(resp.Token, publicFile, 401)
		c.issuer.SetDown(true)
		c.exchange(oidc.ExchangeRequest{IDToken: id}, 401)
		c.exchange(oidc.ExchangeRequest{IDToken: resp.Token}, 401)
	})
}

func TestCachedSignInTokenEndsWithItsKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, peopleFile("", allGrants))
		longLived := claims{"exp": time.Now().AddDate(0, 1, 0).Unix()}
		token := c.signIn(longLived)
		c.get(token, publicFile, 200)
		c.settings.Change(func(s *gatewayconfig.Snapshot) { s.Keys = oidctest.NewSettings("").Snapshot().Keys })
		c.get(token, publicFile, 401)

		token = c.signIn(longLived)
		time.Sleep(gatewayconfig.KeyLifetime - time.Second)
		c.get(token, publicFile, 200)
		time.Sleep(time.Second)
		c.get(token, publicFile, 401)
	})
}

func TestBlockStopsOnePersonImmediately(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, peopleFile("", allGrants))
		person := claims{"preferred_username": "upn@example.com"}
		id, token, colleague := c.idToken(person), c.signIn(person), c.signIn(claims{"sub": "u2", "email": "b@example.com"})
		for _, line := range []string{"block sub=u1", "block email=a@example.com,dev@EXAMPLE.com # left", "block sub=x email=upn@example.com"} {
			c.settings.SetTokens(peopleFile("", allGrants))
			c.get(id, publicFile, 200)
			c.get(token, publicFile, 200)
			c.settings.SetTokens(peopleFile("", allGrants, "* group=new") + line)
			c.get(id, publicFile, 403)
			c.get(token, publicFile, 403)
			c.publish(token, 403)
			c.exchange(oidc.ExchangeRequest{IDToken: id}, 403)
			c.get(colleague, publicFile, 200)
		}
		c.issuer.SetDown(true)
		time.Sleep(tokenLife)
		c.get(token, publicFile, 403)
		c.get(colleague, publicFile, 200)
	})
}

func TestSignInTokenIsJudgedByTheCurrentFile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, peopleFile("", allGrants))
		token := c.signIn(nil)
		c.get(token, privateFile, 200)
		c.settings.SetTokens(peopleFile("", "example.com group=go"))
		c.get(token, privateFile, 403)

		c.settings.SetTokens(peopleFile("", "example.com group=go", "* group=sre publish=*"))
		c.get(token, publicFile, 200)
		c.get(token, privateFile, 401) // the token did not record sre
		c.publish(token, 401)
		c.get(c.signIn(nil), privateFile, 200)

		for _, text := range []string{
			peopleFile("", "* group=other"), peopleFile("", "* group=go expires=1999-01-01"), "ci " + adminToken + " *",
			strings.Replace(peopleFile("", allGrants), "=cli", "=other", 1), strings.ReplaceAll(peopleFile("", allGrants), "issuer.test", "other.test"),
		} {
			c.settings.SetTokens(text)
			c.get(token, publicFile, 401)
		}
	})
}

func TestSignInTokenMatchesNoLineForCI(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, peopleFile("", "example.com group=go", "* audience=cli claim.sub=u1"))
		c.get(c.idToken(nil), privateFile, 200)
		c.get(c.signIn(nil), privateFile, 403)
		c.exchange(oidc.ExchangeRequest{IDToken: c.idToken(claims{"groups": nil})}, 501)
		c.exchange(oidc.ExchangeRequest{IDToken: c.idToken(claims{"aud": oidctest.Audience})}, 401)
	})
}

func TestSignInTokenGrantsTheSameModulesAsItsIDToken(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, "")
		people := []claims{
			nil,
			{"groups": "secret"},
			{"groups": []string{"secret", "go"}},
			{"email_verified": false},
			{"team": "secret"},
			{"team": []string{"secret", "b"}},
			{"roles": []any{1, "r"}},
			{"aud": []string{"wiki", "cli"}, "azp": "cli"},
			{"https://a.test/groups": "go"},
		}
		for _, grant := range []string{
			"* group=go", "* group=a,sre", "* domain=example.com", "* claim.roles=1", "git.example.com/{groups} group=secret",
			"git.example.com/{team} group=go claim.team=sec*", "git.example.com/{team} group=go", "* claim.https://a.test/groups=go",
		} {
			c.settings.SetTokens(peopleFile("", "example.com claim.sub=u1", grant))
			allowed := 0
			for _, person := range people {
				want := do(c.gateway, http.MethodGet, privateFile, "Authorization", "Bearer "+c.idToken(person)).StatusCode
				c.get(c.signIn(person), privateFile, want)
				if want == http.StatusOK {
					allowed++
				}
			}
			if allowed == 0 || allowed == len(people) {
				t.Errorf("%s accepts %d of %d people", grant, allowed, len(people))
			}
		}
	})
}

func TestReadOnlyTokenLastsAsLongAsTheCurrentFileAllows(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, peopleFile("", allGrants))
		var token string
		for _, tt := range []struct {
			fields  string
			seconds int
			want    time.Duration
		}{
			{"", 3600, 5 * time.Minute},
			{"", 60, time.Minute},
			{"read-only-lifetime=8h", 0, 5 * time.Minute},
			{"read-only-lifetime=8h", 3600, time.Hour},
			{"read-only-lifetime=3d", math.MaxInt, 72 * time.Hour},
		} {
			c.settings.SetTokens(peopleFile(tt.fields, allGrants))
			resp := c.exchange(oidc.ExchangeRequest{IDToken: c.idToken(nil), ReadOnly: true, LifetimeSeconds: tt.seconds}, 200)
			if token = resp.Token; time.Until(resp.Expiry) != tt.want {
				t.Errorf("%+v: got %v", tt, time.Until(resp.Expiry))
			}
		}
		time.Sleep(2 * time.Hour)
		c.publish(token, 403)
		if got := c.get(token, "/-/search", 200); got != "/-/search "+secretModule {
			t.Errorf("got %q, want the private module and no admin", got)
		}
		c.settings.SetTokens(peopleFile("read-only-lifetime=1h", allGrants))
		c.get(token, publicFile, 401)
	})
}

func TestUserInfoSuppliesOnlyTheSamePersonsMissingGroups(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, peopleFile("groups-claim=teams", allGrants))
		exchange := func(changes claims, accessToken string, want int) string {
			t.Helper()
			return c.exchange(oidc.ExchangeRequest{IDToken: c.idToken(changes), AccessToken: accessToken}, want).Token
		}
		c.issuer.SetUserInfo(claims{"sub": "u1", "teams": []string{"go"}})
		c.get(exchange(nil, oidctest.AccessToken, 200), privateFile, 200)
		exchange(claims{"at_hash": "ziBUtZEpY5JqE5mEv5FPew"}, oidctest.AccessToken, 200)
		exchange(claims{"at_hash": "other"}, oidctest.AccessToken, 401)
		exchange(claims{"sub": "u2"}, oidctest.AccessToken, 401)
		exchange(claims{"teams": "other"}, oidctest.AccessToken, 403)
		exchange(nil, "revoked", 401)
		exchange(nil, "", 403)

		c.issuer.SetDown(true)
		exchange(nil, oidctest.AccessToken, 503)
		c.settings.SetTokens(peopleFile("groups-claim=teams", allGrants, "example.com domain=example.com"))
		token := exchange(nil, oidctest.AccessToken, 200)
		c.get(token, publicFile, 200)
		c.get(token, privateFile, 401)
	})
}

func TestBothKindsOfTokenWorkWhileNoneMayBeIssued(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, peopleFile("", allGrants))
		id, token := c.idToken(nil), c.signIn(nil)
		c.settings.Change(func(s *gatewayconfig.Snapshot) {
			s.Keys[0].Created = timestamppb.New(time.Now().Add(-gatewayconfig.KeyLifetime / 2))
		})
		c.exchange(oidc.ExchangeRequest{IDToken: id}, 501)
		for _, token := range []string{id, token} {
			c.get(token, privateFile, 200)
			if r := do(c.gateway, http.MethodGet, privateFile, "Cookie", "ringmod-token-0="+token); r.StatusCode != http.StatusOK {
				t.Errorf("got %d with a cookie", r.StatusCode)
			}
		}
	})
}

func TestExchangeRejectsInvalidRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, peopleFile("", allGrants))
		c.get("", oidc.TokenPath, 405)
		c.exchange(oidc.ExchangeRequest{IDToken: strings.Repeat("a", 256<<10)}, 400)
		c.exchange(oidc.ExchangeRequest{IDToken: c.idToken(nil), LifetimeSeconds: -1}, 400)
		c.exchange(oidc.ExchangeRequest{IDToken: adminToken}, 401)
		c.issuer.SetDown(true)
		c.exchange(oidc.ExchangeRequest{IDToken: c.idToken(nil)}, 503)
		c.settings.SetTokens("")
		c.exchange(oidc.ExchangeRequest{IDToken: c.idToken(nil)}, 404)
	})
}

func TestSignInClientNamesTheGatewaysAndOnlyVisiblePatterns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, peopleFile("omit-scope=groups", secretModule+" group=go"))
		urls := []string{"https://a.test", "https://b.test"}
		c.settings.Change(func(s *gatewayconfig.Snapshot) { s.URLs = urls })
		for token, want := range map[string]string{"": "", c.signIn(nil): secretModule} {
			var got oidc.ClientResponse
			err := json.Unmarshal([]byte(c.get(token, oidc.ClientPath, 200)), &got)
			if err != nil || got.Private != want || !slices.Equal(got.Gateways, urls) || got.OmitScopes != "groups" {
				t.Errorf("got %+v, %v, want the patterns %q", got, err, want)
			}
		}
	})
}

// BenchmarkHitWithToken compares the kinds of token on the cheapest request: a memory hit without net/http and logging.
func BenchmarkHitWithToken(b *testing.B) {
	c := newCompany(b, peopleFile("", allGrants)+"ci "+adminToken+" *")
	for _, scheme := range []string{"basic", "bearer"} {
		for _, kind := range []struct{ name, token string }{{"static", adminToken}, {"sign-in", c.signIn(claims{"exp": time.Now().Add(time.Hour).Unix()})}} {
			b.Run(scheme+"/"+kind.name, func(b *testing.B) {
				c.get(kind.token, publicFile, 200)
				r, w := httptest.NewRequest(http.MethodGet, publicFile, nil), &sink{http.Header{}}
				r.Header.Set("Authorization", "Bearer "+kind.token)
				if scheme == "basic" {
					r.SetBasicAuth("token", kind.token)
				}
				b.ReportAllocs()
				for b.Loop() {
					clear(w.header)
					c.gateway.ServeHTTP(w, r)
				}
			})
		}
	}
}
