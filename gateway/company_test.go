package gateway_test

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/gateway/publish"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
	"github.com/ringmod/ringmod/internal/cacheapi"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	publicFile  = "/example.com/m/@v/v1.0.0.info"
	privateFile = "/" + secretModule + "/@v/v1.0.0.info"
)

type (
	claims = oidctest.Claims
	fault  = func(*http.Request) (*http.Response, error)
)

// company is a gateway with shared settings and an identity provider, all in memory.
type company struct {
	t          testing.TB
	issuer     *oidctest.Issuer
	settings   *oidctest.Settings
	tokens     *access.List
	gateway    http.Handler
	fault      atomic.Pointer[fault] // replaces the issuer
	privateErr error
}

// peopleFile returns a token file with more sign-in fields, and a line for people for each of grants.
func peopleFile(fields string, grants ...string) string {
	text := "sign-in oidc:https://issuer.test client=cli " + fields + "\n"
	for _, grant := range grants {
		text += "dev oidc:https://issuer.test " + grant + "\n"
	}
	return text
}

func newCompany(t testing.TB, tokens string) *company {
	t.Helper()
	c := &company{t: t, issuer: oidctest.New(t, "https://issuer.test"), settings: oidctest.NewSettings(tokens)}
	c.restart()
	return c
}

// restart replaces the gateway with one that has only the settings.
func (c *company) restart() {
	var err error
	c.tokens, err = access.New(access.Config{
		Settings: c.settings, OIDC: oidc.Config{Transport: c},
		Private: func(context.Context) (string, error) { return "git.example.com", c.privateErr },
	})
	if err != nil {
		c.t.Fatal(err)
	}
	visible := http.HandlerFunc(listVisible)
	g, err := gateway.New(gateway.Config{
		IsLocal: isAlwaysLocal,
		Access:  c.tokens, Settings: c.settings, Private: "git.example.com",
		Cache: cacheFunc(func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
			return storedObject(make([]byte, 200), cacheapi.Object{}), nil
		}),
		Index: func(context.Context, *ringmodv1.ModuleIndexRequest) (*ringmodv1.ModuleIndexResponse, error) {
			return &ringmodv1.ModuleIndexResponse{Versions: []*ringmodv1.IndexedVersion{{Version: secretModule + "@v1.0.0"}}}, nil
		},
		Handlers: map[string]http.Handler{"/-/api/v1/": visible, "/-/vulndb": visible, "/-/search": visible, "/-/static/": visible},
		Publish: publish.New(publish.Config{Access: c.tokens, Send: func(context.Context, module.Version, io.ReaderAt, int64) (*ringmodv1.PublishResponse, error) {
			return &ringmodv1.PublishResponse{Outcome: ringmodv1.PublishOutcome_PUBLISH_OUTCOME_HELD}, nil
		}}),
	})
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(g.Close)
	c.gateway = g
}

func (c *company) RoundTrip(r *http.Request) (*http.Response, error) {
	if f := c.fault.Load(); f != nil {
		return (*f)(r)
	}
	return c.issuer.RoundTrip(r)
}

// idToken returns a five-minute token of a member of the group go.
func (c *company) idToken(changes claims) string {
	person := claims{"aud": "cli", "sub": "u1", "email": "Dev@example.com", "email_verified": true, "groups": []string{"go", "sre"}}
	maps.Copy(person, changes)
	return c.issuer.Token(person)
}

func (c *company) exchange(req oidc.ExchangeRequest, want int) (resp oidc.ExchangeResponse) {
	c.t.Helper()
	data, err := json.Marshal(req)
	w := httptest.NewRecorder()
	c.gateway.ServeHTTP(w, httptest.NewRequest(http.MethodPost, oidc.TokenPath, bytes.NewReader(data)))
	if w.Code == http.StatusOK {
		err = json.Unmarshal(w.Body.Bytes(), &resp)
	}
	if err != nil || w.Code != want || w.Header().Get("Cache-Control") != "no-store" {
		c.t.Fatalf("exchange: got %d %v %q, %v; want %d", w.Code, w.Header(), w.Body, err, want)
	}
	return resp
}

func (c *company) signIn(changes claims) string {
	c.t.Helper()
	return c.exchange(oidc.ExchangeRequest{IDToken: c.idToken(changes)}, http.StatusOK).Token
}

func (c *company) request(method, token, path string, want int) string {
	c.t.Helper()
	r := do(c.gateway, method, path, "Authorization", "Bearer "+token)
	text, _ := io.ReadAll(r.Body)
	if r.StatusCode != want {
		c.t.Errorf("%s %s: got %d %.150q, want %d", method, path, r.StatusCode, text, want)
	}
	return string(text)
}

func (c *company) get(token, path string, want int) string {
	c.t.Helper()
	return c.request(http.MethodGet, token, path, want)
}

func (c *company) publish(token string, want int) {
	c.t.Helper()
	c.request(http.MethodPut, token, publish.Prefix+secretModule+"/@v/v1.0.0.zip", want)
}
