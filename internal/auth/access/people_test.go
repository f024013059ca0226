package access_test

import (
	"log/slog"
	"maps"
	"runtime"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/textfmt"
)

const (
	signInLine = "sign-in oidc:https://issuer.test client=cli"
	peopleLine = "\ndev oidc:https://issuer.test * "
)

func TestTokenFileRejectsUnsafeOrMalformedLinesForPeople(t *testing.T) {
	t.Parallel()
	const valid = peopleLine + "group=go"
	files := []string{
		signInLine, valid, valid + "\n" + signInLine, signInLine + "\n" + signInLine + valid, "sign-in oidc:https://issuer.test" + valid,
		"sign-in oidc:https://other.test client=cli" + valid, signInLine + " client=b" + valid, signInLine + " redirect=http://evil.test/" + valid,
		signInLine + " " + ciToken + valid, signInLine + " web-secret=" + ciToken + valid, // the file is world-readable
		signInLine + valid + "\n" + trustLine + " claim.groups=go", // a CI line still needs its owner
	}
	for _, fields := range []string{
		"", "admin", "group=", "group=*", `group="Go Team"`, "group=a group=b", "domain=@example.com", "claim.email=a@example.com", "claim.roles=*", "group=go audience=cli",
	} {
		files = append(files, signInLine+peopleLine+fields)
	}
	for _, text := range files {
		if runtime.GOOS == "windows" && strings.Contains(text, "web-secret") {
			continue
		}
		if _, err := access.New(access.Config{File: write(t, text+"\n", 0o644)}); err == nil || strings.Contains(err.Error(), ciToken) {
			t.Errorf("%q: got %v, want an error without the secret", text, err)
		}
	}
}

func TestLinesThatAreNamedSignInKeepTheirMeaning(t *testing.T) {
	t.Parallel()
	l, issuer, _ := startList(t, "sign-in "+hash(ciToken)+" *\nsign-in oidc:https://issuer.test * audience="+oidctest.Audience+" claim.repository_owner_id=42\n")
	for token, want := range map[string]string{ciToken: "sign-in", issuer.Token(oidctest.Claims{"email": "a@example.com", "email_verified": true}): "sign-in:acme/app"} {
		if v := l.Judge(t.Context(), basic(token), "a.test/m"); !v.Allowed || v.Name != want {
			t.Errorf("got %+v, want the name %s", v, want)
		}
	}
	if _, _, ok := l.SignInClients(t.Context()); ok {
		t.Error("people can sign in")
	}
}

func TestPeopleGetAccessByGroupOrVerifiedDomain(t *testing.T) {
	t.Parallel()
	type claims = oidctest.Claims
	company, google := oidctest.New(t, "https://issuer.test"), oidctest.New(t, oidc.Google)
	causes := map[string]bool{}
	for _, row := range []struct {
		issuer *oidctest.Issuer
		fields string
		claims claims
		name   string // empty for 403
	}{
		{company, "group=Go%20Team,sre", claims{"groups": []string{"all", "Go Team"}}, "dev:a@Example.com"},
		{company, "group=/eng/go", claims{"groups": []string{"/eng/go"}, "aud": "web", "email_verified": nil, "preferred_username": "a"}, "dev:a" + textfmt.Tag(company.URL, "1")},
		{company, "claim.roles=reader", claims{"roles": []string{"reader"}, "email_verified": false}, "dev:1" + textfmt.Tag(company.URL, "1")},
		{company, "group=go", claims{"groups": []string{"golf"}}, ""},
		{company, "group=go", nil, ""},
		{company, "group=go", claims{"_claim_names": claims{"groups": "src1"}, "_claim_sources": claims{"src1": claims{"endpoint": "https://graph.test"}}}, ""},
		{company, "group=go", claims{"hasgroups": true}, ""},
		{company, "domain=example.com", nil, "dev:a@Example.com"},
		{company, "domain=example.com", claims{"email_verified": nil, "xms_edov": true}, "dev:a@Example.com"},
		{company, "domain=example.com", claims{"email_verified": false}, ""},
		{company, "domain=example.com", claims{"email": "a@notexample.com"}, ""},
		{company, "domain=example.com group=go", nil, ""},
		{google, "domain=example.com", claims{"hd": "example.com"}, "dev:a@Example.com"},
		{google, "domain=example.com", nil, ""},
	} {
		text := strings.ReplaceAll(signInLine+" web-client=web"+peopleLine+row.fields, company.URL, row.issuer.URL)
		l, err := access.New(access.Config{File: write(t, text, 0o644), OIDC: oidc.Config{Transport: row.issuer}})
		if err != nil {
			t.Fatal(err)
		}
		person := claims{"aud": "cli", "sub": "1", "email": "a@Example.com", "email_verified": true}
		maps.Copy(person, row.claims)
		v := l.Judge(t.Context(), basic(row.issuer.Token(person)), "a.test/m")
		if v.Name != row.name || v.Allowed != (row.name != "") || !v.Allowed && cacheapi.ReasonOf(v.Err) != cacheapi.Denied {
			t.Fatalf("%s with %v: got %+v, want the name %q", row.fields, row.claims, v, row.name)
		}
		if !v.Allowed {
			cause, _, named := strings.Cut(v.Err.Error(), "dev:")
			if causes[cause] = true; !named {
				t.Errorf("the refusal %q does not name the person", v.Err)
			}
		}
		person["aud"] = "wiki"
		if l.Judge(t.Context(), basic(row.issuer.Token(person)), "a.test/m").Allowed {
			t.Errorf("%s accepts a token for another client", row.fields)
		}
	}
	if len(causes) != 5 {
		t.Errorf("got the refusals %v, want one each for other, no and too many groups, and for an unverified and another domain", causes)
	}
}

func TestDomainMustBeVerifiedAndMatchInASCII(t *testing.T) {
	t.Parallel()
	google := oidctest.New(t, oidc.Google)
	text := strings.ReplaceAll(signInLine+peopleLine+"domain=kit.test", "https://issuer.test", google.URL)
	l, err := access.New(access.Config{File: write(t, text, 0o644), OIDC: oidc.Config{Transport: google}})
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct {
		domain   string
		verified bool
		name     string // empty without access
	}{
		{"Kit.test", true, "dev:a__b@kit.test" + textfmt.Tag("a \u202eb@kit.test")},
		{"kit.test", false, ""},
		{"\u212ait.test", true, ""}, // the Kelvin sign
		{"sub.kit.test", true, ""},
	} {
		token := google.Token(oidctest.Claims{"aud": "cli", "email": "a \u202eb@kit.test", "email_verified": row.verified, "hd": row.domain})
		if v := l.Judge(t.Context(), basic(token), "a.test/m"); v.Name != row.name || v.Allowed != (row.name != "") {
			t.Errorf("%+v: got %+v", row, v)
		}
	}
}

func TestWebSecretIsNeverPartOfThePublicClient(t *testing.T) {
	t.Parallel()
	for fields, want := range map[string]string{" web-secret=hidden": "cli", " web-client=web web-secret=hidden": "web"} {
		l, err := access.New(access.Config{File: write(t, signInLine+fields+peopleLine+"group=go", 0o600)})
		if err != nil {
			t.Fatal(err)
		}
		cli, web, ok := l.SignInClients(t.Context())
		if !ok || cli.ID != "cli" || cli.Secret != "" {
			t.Errorf("%s: got the public client %+v, %v", fields, cli, ok)
		}
		if web.ID != want || web.Secret != "hidden" {
			t.Errorf("%s: got the web client %+v", fields, web)
		}
	}
}

func TestBlockByAClaimThatTheProviderLacksIsLoggedOnce(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	issuer := oidctest.New(t, "https://issuer.test")
	issuer.SetUserInfo(oidctest.Claims{"sub": "1"})
	l, err := access.New(access.Config{
		Settings: oidctest.NewSettings(developers + "block claim.odi=1"),
		OIDC:     oidc.Config{Transport: issuer, Logger: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))},
	})
	if err != nil {
		t.Fatal(err)
	}
	req := oidc.ExchangeRequest{IDToken: issuer.Token(oidctest.Claims{"aud": "cli", "sub": "1", "groups": "go"}), AccessToken: oidctest.AccessToken}
	for range 2 {
		if _, err := l.Exchange(t.Context(), req); err != nil {
			t.Fatal(err)
		}
	}
	if strings.Count(log.String(), "claim=odi") != 1 {
		t.Errorf("got the log %q", &log)
	}
}
