package oidc_test

import (
	"errors"
	"net/url"
	"reflect"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
)

// FuzzVerifySignInToken checks that only the signed text verifies, and never as an ID token.
func FuzzVerifySignInToken(f *testing.F) {
	secret := []byte("0123456789abcdef0123456789abcdef")
	want := oidc.SignInTerms{KeyID: 1 << 63, Selection: "a", ReadOnly: true, Issued: time.Unix(1, 0), IDExpiry: time.Unix(2, 0), Expiry: time.Unix(3, 0)}
	want.Blockable, want.Cleared = map[string][]string{"oid": {"1"}, "email": nil}, []string{"#a"}
	token, err := oidc.NewSignInToken(map[string][]string{"sub": {"1"}, "exp": {"9"}, "rm_ro": {"false"}}, want, secret)
	if err != nil {
		f.Fatal(err)
	}
	if _, err := oidc.NewVerifier(oidc.Config{}).Verify(f.Context(), token, nil); !errors.Is(err, oidc.ErrAlgorithm) {
		f.Errorf("as an ID token: got %v", err)
	}
	f.Add(token)
	f.Add(token + "\n")
	f.Fuzz(func(t *testing.T, raw string) {
		_, got, err := oidc.VerifySignInToken(raw, func(uint64) []byte { return secret })
		if (err == nil) != (raw == token) || (err == nil && !reflect.DeepEqual(got, want)) {
			t.Errorf("%q: got %+v, %v", raw, got, err)
		}
	})
}

func TestRetryWithoutGroupsStaysRenewable(t *testing.T) {
	t.Parallel()
	issuer := oidctest.New(t, "https://issuer.test")
	issuer.RefuseScope("groups")
	issuer.RefuseScope("offline_access")
	p, err := oidc.NewVerifier(oidc.Config{Transport: issuer}).Discover(t.Context(), oidc.Client{Issuer: issuer.URL, ID: "cli", Scopes: "extra", OmitScopes: "email,profile"})
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"openid extra groups offline_access", "openid extra offline_access", "openid extra"} {
		if u, err := url.Parse(p.URL(oidc.NewAttempt(""), true)); err != nil || u.Query().Get("scope") != want {
			t.Errorf("got %v, %v, want the scopes %q", u, err, want)
		}
		p = p.WithoutOptionalScopes()
	}
}
