package access_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
)

// nearMisses returns values that a sloppy comparison would take for s.
func nearMisses(s string) []string {
	return []string{"x" + s, s + "x", "x." + s, s + ".x", "x/" + s, "x," + s, "x@" + s, " " + s, s[1:], s[:len(s)-1], "*", ""}
}

func listOf(t *testing.T, issuer *oidctest.Issuer, text string) *access.List {
	t.Helper()
	l, err := access.New(access.Config{File: write(t, text, 0o600), OIDC: oidc.Config{Transport: issuer}})
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestEveryComparisonOfAClaimRefusesNearMisses(t *testing.T) {
	t.Parallel()
	const (
		job    = "ci oidc:https://issuer.test * audience=cli claim.sub=u1 "
		person = "sign-in oidc:https://issuer.test client=cli web-client=web\ndev oidc:https://issuer.test * "
	)
	issuer := oidctest.New(t, "https://issuer.test")
	for _, tt := range []struct{ line, claim, format, value string }{
		{job, "iss", "%s", "https://issuer.test"},
		{job, "aud", "%s", "cli"},
		{job, "sub", "%s", "u1"},
		{job + "claim.ref=main,next", "ref", "%s", "next"},
		{job + "claim.repository=acme/*", "repository", "%s/app", "acme"},
		{person + "group=dev", "aud", "%s", "cli"},
		{person + "group=dev", "aud", "%s", "web"},
		{person + "group=dev", "groups", "%s", "dev"},
		{person + "group=dev claim.roles=go", "roles", "%s", "go"},
		{person + "group=dev domain=corp.test", "groups", "%s", "dev"},
		{person + "group=dev domain=corp.test", "email", "a@%s", "corp.test"},
		{person + "domain=corp.test", "email_verified", "%s", "true"},
	} {
		l := listOf(t, issuer, tt.line)
		values := append(nearMisses(tt.value), tt.value)
		if tt.claim != "email" { // only domains ignore case
			values = append(values, strings.ToUpper(tt.value))
		}
		for _, value := range values {
			claims := oidctest.Claims{"aud": "cli", "sub": "u1", "groups": "dev", "email": "a@corp.test", "email_verified": true}
			claims[tt.claim] = fmt.Sprintf(tt.format, value)
			if v := l.Judge(t.Context(), basic(issuer.Token(claims)), "a.test/m"); v.Allowed != (value == tt.value) {
				t.Errorf("%s with %s=%q: got %+v", tt.line, tt.claim, claims[tt.claim], v)
			}
		}
	}
}

func TestStaticAndOIDCLinesGrantExactlyTheirPatterns(t *testing.T) {
	t.Parallel()
	const (
		static = "static-0123456789abcdef"
		grants = "read.test/{team},!read.test/go/secret publish=write.test/{team},!write.test/go/secret"
	)
	issuer := oidctest.New(t, "https://issuer.test")
	jwt := issuer.Token(oidctest.Claims{"team": "go"})
	expanded := strings.ReplaceAll(grants, "{team}", "go")
	paths := slices.Concat(nearMisses("read.test/go"), nearMisses("write.test/go"), []string{"open.test", "open.test/secret"})
	for _, root := range []string{"read.test/go", "write.test/go"} {
		paths = append(paths, root, root+"/secret", root+"/Secret", root+"/secret.git/v2")
	}
	paths = slices.DeleteFunc(paths, func(path string) bool { return path == "" }) // it stands for any module
	for line, token := range map[string]string{"ci " + static + " " + expanded: static, issuer.Line("ci", expanded): jwt, issuer.Line("ci", grants): jwt} {
		l := listOf(t, issuer, "anyone - open.test,!open.test/secret\n"+line)
		for _, path := range paths {
			readable := path == "read.test/go" || path == "open.test"
			if v := l.Judge(t.Context(), basic(token), path); v.Allowed != readable || v.Open != (path == "open.test") {
				t.Errorf("%s: reading %s: got %+v", line, path, v)
			}
			if v := l.Viewer(t.Context(), basic(token)); v.CanRead(path) != readable || v.Admin {
				t.Errorf("%s: listing %s: got %+v", line, path, v)
			}
			if v := l.MayPublish(t.Context(), basic(token), path); v.Allowed != (path == "write.test/go") {
				t.Errorf("%s: publishing %s: got %+v", line, path, v)
			}
		}
	}
}

func TestRememberedTokenLosesAGrantWhenTheTokenTheLineOrTheKeyEnds(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		token, line, end time.Duration
		withdrawKey      bool
	}{
		"token":       {10 * time.Minute, 20 * time.Minute, 10*time.Minute + oidc.Skew, false},
		"second line": {20 * time.Minute, 10 * time.Minute, 10 * time.Minute, false},
		"key":         {9 * time.Hour, 9 * time.Hour, time.Hour, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			issuer := oidctest.New(t, "https://issuer.test")
			expires := time.Now().Add(tt.line).Format(time.RFC3339)
			l := listOf(t, issuer, issuer.Line("first", "a.test")+issuer.Line("second", "b.test expires="+expires))
			go l.Run(t.Context())
			h := basic(issuer.Token(oidctest.Claims{"exp": time.Now().Add(tt.token).Unix()}))
			allowed := func(after time.Duration) bool {
				time.Sleep(after)
				return l.Judge(t.Context(), h, "b.test").Allowed
			}
			first := allowed(0)
			if tt.withdrawKey {
				issuer.Rotate()
				issuer.Retire()
			}
			if got := [...]bool{first, allowed(tt.end - time.Second), allowed(time.Second)}; got != [...]bool{true, true, false} {
				t.Errorf("%s: allowed at first, before and at the end: %v", name, got)
			}
		})
	}
}
