package authz_test

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/ringmod/ringmod/gateway/authz"
	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	openZip   = "open.test/m/@v/v1.0.0.zip"
	teamZip   = "corp.test/!team/@v/v1.0.0.zip"
	otherZip  = "corp.test/other/@v/v1.0.0.zip"
	lookup    = "sumdb/sum.golang.org/lookup/"
	secret    = "-0123456789abcdef0123456789" // a token is its name and this suffix
	tokenFile = "anonymous - open.test\n" +
		"team team" + secret + " corp.test/Team\n" +
		"most most" + secret + " *,!corp.test/Team\n" +
		"ci ci" + secret + " * publish=corp.test/Team\n" +
		"old old" + secret + " * admin expires=2001-01-01\n"
)

var errPurged = errors.New("purged")

func notPurged(string) error { return nil }
func purged(string) error    { return errPurged }

func writeFile(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "config")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func openTokens(t *testing.T, text string, issuer http.RoundTripper) *access.List {
	t.Helper()
	list, err := access.New(access.Config{File: writeFile(t, text), OIDC: oidc.Config{Transport: issuer}})
	if err != nil {
		t.Fatal(err)
	}
	return list
}

// as returns a client with the token of a name in tokenFile, or none for "".
func as(name string) authz.Client {
	if name == "" {
		return authz.Client{}
	}
	return authz.Client{Header: http.Header{"Authorization": {"Bearer " + name + secret}}}
}

func TestTokenDecidesBeforeAPurgeIsRevealed(t *testing.T) {
	t.Parallel()
	a := authz.Authorizer{Tokens: openTokens(t, tokenFile, nil)}
	for _, tt := range []struct {
		client string
		action authz.Action
		object string
		want   error
	}{
		{"", authz.Read, openZip, nil},
		{"unknown", authz.Read, openZip, nil},
		{"old", authz.Read, openZip, nil},
		{"", authz.Read, teamZip, authz.ErrNoToken},
		{"unknown", authz.Read, teamZip, authz.ErrUnknownToken},
		{"old", authz.Read, teamZip, authz.ErrUnknownToken},
		{"team", authz.Read, teamZip, nil},
		{"team", authz.Read, otherZip, authz.ErrForbidden},
		{"most", authz.Read, teamZip, authz.ErrForbidden},
		{"team", authz.Read, lookup + "corp.test/!team@v1.0.0", nil},
		{"most", authz.Read, lookup + "corp.test/!team@v1.0.0", authz.ErrForbidden},
		{"ci", authz.Publish, teamZip, nil},
		{"ci", authz.Publish, otherZip, authz.ErrForbidden},
		{"team", authz.Publish, teamZip, authz.ErrForbidden},
		{"", authz.Publish, openZip, authz.ErrNoToken},
		{"unknown", authz.Publish, openZip, authz.ErrUnknownToken},
		{"", authz.Prefetch, teamZip, nil},
	} {
		req := &authz.Request{Action: tt.action, Client: as(tt.client), Object: tt.object}
		a.Purged = notPurged
		if err := a.Authorize(t.Context(), req).Err; !errors.Is(err, tt.want) {
			t.Errorf("%v: got %v", tt, err)
		}
		a.Purged = purged
		if err := a.Authorize(t.Context(), req).Err; !errors.Is(err, cmp.Or(tt.want, errPurged)) {
			t.Errorf("%v after a purge: got %v", tt, err)
		}
	}
}

func TestResponseThatDependsOnATokenIsRestricted(t *testing.T) {
	t.Parallel()
	a := authz.Authorizer{Tokens: openTokens(t, tokenFile, nil), Purged: purged} // purges apply only to objects
	for _, tt := range []struct {
		client string
		action authz.Action
		module string
		want   authz.Decision
	}{
		{"team", authz.Read, "open.test/m", authz.Decision{Reader: "team"}},
		{"team", authz.Read, "corp.test/Team", authz.Decision{Reader: "team", Restricted: true}},
		{"team", authz.Read, "corp.test/other", authz.Decision{Reader: "team", Restricted: true, Err: authz.ErrForbidden}},
		{"", authz.Enumerate, "", authz.Decision{Restricted: true}},
		{"unknown", authz.Enumerate, "", authz.Decision{Restricted: true, Err: authz.ErrUnknownToken}},
	} {
		if got := a.Authorize(t.Context(), &authz.Request{Action: tt.action, Client: as(tt.client), Module: tt.module}); got != tt.want {
			t.Errorf("%v: got %+v", tt, got)
		}
	}
}

func TestObjectWhoseModuleCannotBeParsedIsRefused(t *testing.T) {
	t.Parallel()
	a := authz.Authorizer{Tokens: openTokens(t, tokenFile, nil), Purged: notPurged}
	for _, object := range []string{"corp.test/m", "corp.test/!!/@v/list", lookup + "corp.test/m/@v/list"} {
		err := a.Authorize(t.Context(), &authz.Request{Client: as("most"), Object: object}).Err
		if _, ok := errors.AsType[*target.Error](err); !ok {
			t.Errorf("%s: got %v", object, err)
		}
	}
}

func TestWithoutATokenFileALocalClientIsAnAdminButNobodyPublishes(t *testing.T) {
	t.Parallel()
	a := authz.Authorizer{Purged: notPurged}
	if v, err := a.Viewer(t.Context(), authz.Client{Local: true}); err != nil || !v.SeesCauses() {
		t.Errorf("got %+v, %v", v, err)
	}
	if d := a.Authorize(t.Context(), &authz.Request{Action: authz.Publish, Client: as("ci"), Object: teamZip}); !errors.Is(d.Err, authz.ErrNoTokenFile) {
		t.Errorf("got %+v", d)
	}
}

func TestRejectedTokenGetsTheAnonymousViewAndAnError(t *testing.T) {
	t.Parallel()
	a := authz.Authorizer{Tokens: openTokens(t, tokenFile, nil)}
	for client, want := range map[string]error{"": nil, "unknown": authz.ErrUnknownToken, "old": authz.ErrUnknownToken} {
		v, err := a.Viewer(t.Context(), as(client))
		anonymous := !v.Admin && v.CanRead("open.test/m") && !v.CanRead("corp.test/Team")
		_, explained := errors.AsType[*authz.InvalidTokenError](err)
		if !anonymous || !errors.Is(err, want) || explained != (client == "old") {
			t.Errorf("%q: got %+v, %v", client, v, err)
		}
	}
}

func TestTokenThatCannotBeVerifiedIsNotReportedAsUnknown(t *testing.T) {
	t.Parallel()
	issuer := oidctest.New(t, "https://issuer.test")
	issuer.SetDown(true)
	a := authz.Authorizer{Tokens: openTokens(t, issuer.Line("ci", "*"), issuer), Purged: notPurged}
	err := a.Authorize(t.Context(), &authz.Request{Client: authz.Client{Header: http.Header{"Authorization": {"Bearer " + issuer.Token(nil)}}}, Object: teamZip}).Err
	if cacheapi.ReasonOf(err) != cacheapi.Busy || errors.Is(err, authz.ErrUnknownToken) {
		t.Errorf("got %v", err)
	}
}

func TestOnlyADefiniteDenialTakesPrecedenceOverAPurge(t *testing.T) {
	t.Parallel()
	const (
		deny     = "rules:\n  - modules: '*'\n    deny: Banned.\n"
		minAge   = "rules:\n  - modules: '*'\n    min-age: 7d\n"
		licenses = "rules:\n  - modules: '*'\n    licenses: MIT\n"
		dryRun   = deny + "    dry-run: true\n"
	)
	for name, tt := range map[string]struct {
		rules            string
		action           authz.Action
		want, afterPurge error
	}{
		"denied read":     {deny, authz.Read, authz.ErrDeniedByRule, authz.ErrDeniedByRule},
		"denied prefetch": {deny, authz.Prefetch, authz.ErrDeniedByRule, errPurged},
		"publishing":      {deny, authz.Publish, nil, errPurged},
		"dry run":         {dryRun, authz.Read, nil, errPurged},
		"unknown age":     {minAge, authz.Read, authz.ErrDeniedByRule, errPurged},
		"unknown license": {licenses, authz.Read, authz.ErrDeniedByRule, errPurged},
	} {
		fetched := false
		rules, err := engine.New(engine.Config{
			File: writeFile(t, tt.rules),
			Licenses: func(_ context.Context, q policy.LicenseQuery) (*ringmodv1.GetLicensesResponse, error) {
				fetched = fetched || !q.CachedOnly
				return &ringmodv1.GetLicensesResponse{Licenses: licensescan.Failure("no memory")}, nil
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		a := authz.Authorizer{Tokens: openTokens(t, tokenFile, nil), Policy: rules, Purged: purged}
		req := &authz.Request{Action: tt.action, Client: as("ci"), Object: teamZip}
		if err := a.Authorize(t.Context(), req).Err; !errors.Is(err, tt.afterPurge) {
			t.Errorf("%s after a purge: got %v, want %v", name, err, tt.afterPurge)
		}
		a.Purged, req.CachedOnly = notPurged, true
		if err := a.Authorize(t.Context(), req).Err; !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v, want %v", name, err, tt.want)
		}
		if fetched {
			t.Errorf("%s: a purged zip or a cached-only request caused a fetch", name)
		}
	}
}

func TestListingNeedsATokenWithoutAnAnonymousLine(t *testing.T) {
	t.Parallel()
	a := authz.Authorizer{Tokens: openTokens(t, "ci ci"+secret+" corp.test\n", nil)}
	for client, want := range map[string]error{"": authz.ErrNoToken, "ci": nil} {
		if err := a.Authorize(t.Context(), &authz.Request{Action: authz.Enumerate, Client: as(client)}).Err; !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", client, err, want)
		}
	}
}
