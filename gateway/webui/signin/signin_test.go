package signin_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway/setup"
	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/gateway/webui/signin"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
)

// browser keeps the cookies of a gateway whose provider runs in memory.
type browser struct {
	handler  *signin.Handler
	issuer   *oidctest.Issuer
	address  setup.Address
	clientID string // empty if sign-in is off
	noAccess error  // the result of Config.Identify
	issued   string // the result of Config.Exchange, if any
	kept     map[string]*http.Cookie
}

func newBrowser(issuer *oidctest.Issuer) *browser {
	issuer.SetDown(false)
	issuer.SetPerson(oidctest.Claims{"sub": "1"})
	b := &browser{issuer: issuer, address: setup.Address{Scheme: "https", Host: "go.test"}, clientID: "web", kept: map[string]*http.Cookie{}}
	b.handler = signin.New(signin.Config{
		Site: page.NewSite(page.Config{}),
		Client: func(context.Context) (oidc.Client, bool) {
			return oidc.Client{Issuer: issuer.URL, ID: b.clientID}, b.clientID != ""
		},
		Discover: oidc.NewVerifier(oidc.Config{Transport: issuer}).Discover,
		Exchange: func(_ context.Context, req oidc.ExchangeRequest) (oidc.ExchangeResponse, error) {
			if b.issued == "" || req.AccessToken != oidctest.AccessToken {
				return oidc.ExchangeResponse{}, oidc.ErrNoExchange
			}
			return oidc.ExchangeResponse{Token: b.issued}, nil
		},
		Identify: func(context.Context, string) (string, error) { return "dev", b.noAccess },
		Logger:   slog.New(slog.DiscardHandler),
	})
	return b
}

func (b *browser) request(method, url string) *http.Request {
	r := httptest.NewRequest(method, url, nil)
	for _, c := range b.kept {
		if c.MaxAge >= 0 {
			r.AddCookie(c)
		}
	}
	return r.WithContext(setup.NewContext(r.Context(), setup.Info{Address: b.address}))
}

func (b *browser) send(h http.HandlerFunc, r *http.Request) (status int, location string) {
	w := httptest.NewRecorder()
	h(w, r)
	for _, c := range (&http.Response{Header: w.Header()}).Cookies() {
		b.kept[c.Name] = c
	}
	return w.Code, w.Header().Get("Location")
}

func (b *browser) get(url string) (status int, location string) {
	return b.send(b.handler.ServeHTTP, b.request(http.MethodGet, url))
}

// start signs in at the provider, and returns the URL to which it redirects.
func (b *browser) start(next string) string {
	_, provider := b.get(page.SignInPrefix + "start?next=" + url.QueryEscape(next))
	_, callback := b.send(b.issuer.ServeHTTP, httptest.NewRequest(http.MethodGet, provider, nil))
	return callback
}

func (b *browser) signedIn() bool { return signin.HasToken(b.request(http.MethodGet, "/")) }

func TestBrowserGetsATokenOnlyIfEveryCheckPasses(t *testing.T) {
	t.Parallel()
	issuer := oidctest.New(t, "https://issuer.test")
	for name, tt := range map[string]struct {
		change func(*browser) // before the callback
		want   int
	}{
		"valid":            {func(*browser) {}, http.StatusSeeOther},
		"another browser":  {func(b *browser) { clear(b.kept) }, http.StatusBadRequest},
		"no access":        {func(b *browser) { b.noAccess = errors.New("no group") }, http.StatusForbidden},
		"provider refuses": {func(*browser) { issuer.SetPerson(nil) }, http.StatusForbidden},
		"provider is down": {func(*browser) { issuer.SetDown(true) }, http.StatusBadGateway},
		"client changed":   {func(b *browser) { b.clientID = "new" }, http.StatusBadGateway},
		"sign-in is off":   {func(b *browser) { b.clientID = "" }, http.StatusNotFound},
	} {
		b := newBrowser(issuer)
		callback := b.start("")
		tt.change(b)
		if got, _ := b.get(callback); got != tt.want || b.signedIn() != (name == "valid") {
			t.Errorf("%s: got %d, want %d; signed in: %v", name, got, tt.want, b.signedIn())
		}
	}
}

func TestSignInNeedsHTTPSOrLoopback(t *testing.T) {
	t.Parallel()
	b := newBrowser(oidctest.New(t, "https://issuer.test"))
	for host, want := range map[string]int{"go.test": http.StatusBadRequest, "localhost:8080": http.StatusSeeOther} {
		b.address = setup.Address{Scheme: "http", Host: host}
		if got, _ := b.get(page.SignInPrefix + "start"); got != want {
			t.Errorf("%s: got %d, want %d", host, got, want)
		}
	}
}

func TestSignInReturnsOnlyToALocalPage(t *testing.T) {
	t.Parallel()
	b := newBrowser(oidctest.New(t, "https://issuer.test"))
	tooLong := "/-/m/" + strings.Repeat("a", 600)
	for next, want := range map[string]string{
		"/-/search?q=a":          "/-/search?q=a",
		"https://other.test/-/m": "/",
		"//other.test":           "/",
		"/-/..//other.test":      "/",
		`/-/\other.test`:         "/",
		"/-/sign-out":            "/",
		tooLong:                  "/",
	} {
		if _, got := b.get(b.start(next)); got != want {
			t.Errorf("%s: got %q, want %q", next, got, want)
		}
	}
}

func TestFailedStartRemovesOnlyAnExpiredToken(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBrowser(oidctest.New(t, "https://issuer.test"))
		b.get(b.start(""))
		b.issuer.SetDown(true)
		for _, want := range []bool{true, true, false} {
			time.Sleep(140 * time.Second) // the token is valid for five minutes
			if status, _ := b.get(page.SignInPrefix + "start"); status != http.StatusBadGateway || b.signedIn() != want {
				t.Errorf("got %d; signed in: %v, want %v", status, b.signedIn(), want)
			}
		}
	})
}

func TestOnlyAPostFromTheSameOriginSignsOut(t *testing.T) {
	t.Parallel()
	b := newBrowser(oidctest.New(t, "https://issuer.test"))
	b.get(b.start(""))
	for _, tt := range []struct {
		method, site string
		want         int
	}{
		{http.MethodGet, "same-origin", http.StatusMethodNotAllowed},
		{http.MethodPost, "cross-site", http.StatusForbidden},
		{http.MethodPost, "same-origin", http.StatusSeeOther},
	} {
		r := b.request(tt.method, "/-/sign-out")
		r.Header.Set("Sec-Fetch-Site", tt.site)
		if got, _ := b.send(b.handler.SignOut, r); got != tt.want || b.signedIn() == (got == http.StatusSeeOther) {
			t.Errorf("%v: got %d; signed in: %v", tt, got, b.signedIn())
		}
	}
}

func TestBrowserKeepsTheSignInTokenIfOneIsIssued(t *testing.T) {
	t.Parallel()
	b := newBrowser(oidctest.New(t, "https://issuer.test"))
	b.issued = "small"
	b.get(b.start(""))
	if got := b.kept["__Host-ringmod-token-0"].Value; got != b.issued {
		t.Errorf("got the cookie %q", got)
	}
}

func TestRefusedScopeIsRetriedOnce(t *testing.T) {
	t.Parallel()
	for scope, want := range map[string]int{"groups": http.StatusSeeOther, "email": http.StatusForbidden} {
		b := newBrowser(oidctest.New(t, "https://issuer.test"))
		b.issuer.RefuseScope(scope)
		_, retry := b.get(b.start("/-/search"))
		_, callback := b.send(b.issuer.ServeHTTP, httptest.NewRequest(http.MethodGet, retry, nil))
		if got, next := b.get(callback); got != want || b.signedIn() != (next == "/-/search") {
			t.Errorf("%s: got %d %q, want %d; signed in: %v", scope, got, next, want, b.signedIn())
		}
	}
}
