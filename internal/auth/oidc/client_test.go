package oidc_test

import (
	"errors"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
)

func TestSignInAcceptsOnlyTheResponseToItsOwnAttempt(t *testing.T) {
	t.Parallel()
	issuer := oidctest.New(t, "https://issuer.test")
	provider, err := oidc.NewVerifier(oidc.Config{Transport: issuer}).Discover(t.Context(), oidc.Client{Issuer: issuer.URL, ID: "ringmod"})
	if err != nil {
		t.Fatal(err)
	}
	authorize := func(a oidc.Attempt) url.Values {
		w := httptest.NewRecorder()
		issuer.ServeHTTP(w, httptest.NewRequest(http.MethodGet, provider.URL(a, false), nil))
		return httptest.NewRequest(http.MethodGet, w.Header().Get("Location"), nil).URL.Query()
	}
	const redirect = "https://go.example.com/callback"
	for name, row := range map[string]struct {
		claims oidctest.Claims
		query  url.Values
		want   error
	}{
		"valid":                   {},
		"wrong state":             {query: url.Values{"state": {"other"}}, want: oidc.ErrState},
		"no state":                {query: url.Values{"state": nil}, want: oidc.ErrState},
		"wrong issuer":            {query: url.Values{"iss": {"https://other.test"}}, want: oidc.ErrIssuer},
		"denied":                  {query: url.Values{"error": {"access_denied"}}, want: oidc.ErrRefused},
		"code of another attempt": {query: url.Values{"code": authorize(oidc.NewAttempt(redirect))["code"]}, want: oidc.ErrRefused},
		"wrong nonce":             {claims: oidctest.Claims{"nonce": "other"}, want: oidc.ErrNonce},
		"no nonce":                {claims: oidctest.Claims{"nonce": nil}, want: oidc.ErrNonce},
		"wrong audience":          {claims: oidctest.Claims{"aud": "wiki"}, want: oidc.ErrAudience},
		"another client's token":  {claims: oidctest.Claims{"aud": []string{"wiki", "ringmod"}, "azp": "wiki"}, want: oidc.ErrAudience},
		"only azp matches":        {claims: oidctest.Claims{"aud": "wiki", "azp": "ringmod"}, want: oidc.ErrAudience},
		"shared audience":         {claims: oidctest.Claims{"aud": []string{"ringmod", "wiki"}}, want: oidc.ErrAudience},
		"expired token":           {claims: oidctest.Claims{"exp": 1}, want: oidc.ErrExpired},
		"right issuer":            {query: url.Values{"iss": {issuer.URL}}},
	} {
		person := oidctest.Claims{"sub": "1"}
		maps.Copy(person, row.claims)
		issuer.SetPerson(person)
		attempt := oidc.NewAttempt(redirect)
		query := authorize(attempt)
		maps.Copy(query, row.query)
		if got, err := provider.Finish(t.Context(), attempt, query); !errors.Is(err, row.want) || (got.IDToken == "") != (err != nil) {
			t.Errorf("%s: got %v, want %v", name, err, row.want)
		}
	}
}

func TestRedirectOfTheCommandLineMustStayOnTheMachine(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]bool{
		"": true, "http://localhost/": true, "http://[::1]:8250/callback": true,
		"https://evil.test/": false, "http://evil.test/": false, "http://0.0.0.0/": false, "http://127.0.0.1@evil.test/": false, "http://localhost.evil.test/": false,
		"http://user@localhost/": false, "http://localhost/?next=a": false, "http://%": false,
	} {
		if _, err := oidc.ParseRedirect(text); (err == nil) != want {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestPeopleAreNeverSentToAnUnencryptedSignInPage(t *testing.T) {
	t.Parallel()
	v := replacing(nil, discoveryPath, http.StatusOK, `{"issuer": "https://issuer.test", "authorization_endpoint": "http://issuer.test/authorize"}`)
	if _, err := v.Discover(t.Context(), oidc.Client{Issuer: issuerURL}); err == nil {
		t.Error("the provider is accepted")
	}
}

func TestEmptyAttemptMatchesNoResponse(t *testing.T) {
	t.Parallel()
	if _, err := new(oidc.Provider).Finish(t.Context(), oidc.Attempt{}, url.Values{"code": {"a"}}); !errors.Is(err, oidc.ErrState) {
		t.Errorf("got %v", err)
	}
}

func TestProviderOutageIsNotARefusal(t *testing.T) {
	t.Parallel()
	issuer := oidctest.New(t, issuerURL)
	for _, row := range []struct {
		status  int
		body    string
		refused bool
	}{
		{http.StatusBadRequest, `{"error": "invalid_grant"}`, true},
		{http.StatusOK, `{"access_token": "no ID token"}`, true},
		{http.StatusOK, `{"access_tok`, false},
		{http.StatusForbidden, `blocked by a firewall`, false},
		{http.StatusTooManyRequests, `{"error": "slow_down"}`, false},
		{http.StatusInternalServerError, `{"error": "server_error"}`, false},
	} {
		provider, err := replacing(issuer, "/token", row.status, row.body).Discover(t.Context(), oidc.Client{Issuer: issuerURL})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := provider.Renew(t.Context(), oidc.Credentials{}); err == nil || errors.Is(err, oidc.ErrRefused) != row.refused {
			t.Errorf("%v: got %v", row, err)
		}
	}
}
