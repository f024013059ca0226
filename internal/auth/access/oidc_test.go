package access_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

const trustLine = "ci oidc:https://issuer.test * audience=" + oidctest.Audience

// startList opens and runs a List with the given file content. It also returns a fake issuer and
// the file's path.
func startList(t *testing.T, text string) (*access.List, *oidctest.Issuer, string) {
	t.Helper()
	issuer, file := oidctest.New(t, "https://issuer.test"), write(t, text, 0o644)
	l, err := access.New(access.Config{File: file, OIDC: oidc.Config{Transport: issuer}})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	go l.Run(ctx)
	return l, issuer, file
}

func TestTokenFileRejectsUnsafeOrMalformedOIDCAndExpiryFields(t *testing.T) {
	t.Parallel()
	lines := []string{
		"ci oidc:https://issuer.test *", "ci oidc:token.actions.example.com *", "ci OIDC=https://issuer.test *", "ci oidc:https://issuer.test",
		"ci oidc:https://issuer.test * claim.sub=x", "ci oidc:https://issuer.test * audience=* claim.sub=x",
		"ci oidc:https://issuer.test audience=a claim.sub=x", "ci https://issuer.test * audience=a claim.sub=x",
		"ci oidc:http://issuer.test * audience=a claim.sub=x", "ci oidc:https://*.issuer.test * audience=a claim.sub=x",
		"ci " + ciToken + " * claim.sub=x", "ci " + ciToken + " * expires=tomorrow", "ci " + ciToken + " * expires=0001-01-01T00:00:00Z",
		"ci " + ciToken + " * expires=2030-01-01 expires=2031-01-01", "anyone - * expires=2030-01-01",
	}
	for _, fields := range []string{
		"", "claim.ref=refs/heads/main", "claim.repository_owner=*", "claim.repository_owner=acme*", "claim.repository_owner_id=4*",
		"claim.repository=acme*", "claim.repository=*/app", "claim.repository=acme/*,*", "claim.project_path=/*", "claim.repository=",
		"claim.sub=*", "claim.sub=repo:*", "claim.sub=repo:acme*", "claim.sub=system:serviceaccount:*", "claim.sub=x claim.sub=y",
		"claim.sub=repo:acme@*", "claim.sub=repo:acme@1*", "claim.sub=repository_owner_id:1*", "claim.sub=org/*", "claim.sub=org/o1*", "claim.sub=organization:acme*",
		"claim.pipeline_slug=app", "claim.organization_slug=acme*", "claim.oidc.circleci.com/vcs-origin=git.test/acme/app", "claim.oidc.circleci.com/org-id=*",
		"claim.sub=x ref=main", "claim.sub=x audience=b", "claim.sub=x publish={repository}", "claim.sub=x publish=a.test/x-{repository}",
		"claim.sub=x publish=a.test/{a}{b}", "claim.sub=x publish=a.test,!a.test/{repository}", "claim.sub=x publish=a.test/{repository",
	} {
		lines = append(lines, trustLine+" "+fields)
	}
	for _, line := range lines {
		if _, err := access.New(access.Config{File: write(t, line+"\n", 0o600)}); err == nil || strings.Contains(err.Error(), ciToken) {
			t.Errorf("%s: got %v, want an error without the token", line, err)
		}
	}
}

func TestStaticTokensThatResembleAnIssuerOrJWTAreAccepted(t *testing.T) {
	t.Parallel()
	for _, token := range []string{"oidc:JX2wq5bTdcqHmS", "eyJhbGciOiJub25lIn0.e30."} {
		l, _, _ := startList(t, "static "+hash(token)+" *\n"+trustLine+" claim.sub=x\n")
		plain, err := access.New(access.Config{File: write(t, "static "+token+" *\n", 0o600)})
		if err != nil {
			t.Fatal(err)
		}
		if !l.Judge(t.Context(), basic(token), "a.test/m").Allowed || !plain.Judge(t.Context(), basic(token), "a.test/m").Allowed {
			t.Errorf("%s is rejected", token)
		}
	}
}

func TestOIDCTokenMustMeetEveryClaimCondition(t *testing.T) {
	t.Parallel()
	issuer := oidctest.New(t, "https://issuer.test")
	token := basic(issuer.Token(oidctest.Claims{"aud": []string{"x", oidctest.Audience}, "project_id": 12345678901234567, "protected": true, "groups": []string{"a", "b"}}))
	for conditions, want := range map[string]bool{
		"claim.repository_owner_id=7,42": true, "claim.repository_owner_id=4": false,
		"claim.repository=acme/*": true, "claim.repository=acm/*": false, "claim.repository=acme/ap?": false,
		"claim.sub=repo:acme/app:*": true, "claim.repository_owner=acme claim.ref=refs/tags/*": false,
		"claim.project_id=12345678901234567 claim.protected=true claim.groups=b": true,
		"claim.repository_owner=acme claim.missing=*":                            false,
	} {
		l, err := access.New(access.Config{File: write(t, trustLine+" "+conditions+"\n", 0o644), OIDC: oidc.Config{Transport: issuer}})
		if err != nil {
			t.Fatal(err)
		}
		if got := l.Judge(t.Context(), token, "a.test/m"); got.Allowed != want || (got.Err == nil) != want {
			t.Errorf("%s: got %+v, want allowed=%v", conditions, got, want)
		}
	}
}

func TestEachProviderHasOwnerConditionsAndAStableReaderName(t *testing.T) {
	t.Parallel()
	issuer := oidctest.New(t, "https://issuer.test")
	for _, tc := range []struct {
		claims           oidctest.Claims
		name             string
		accepts, refuses string
	}{
		{
			oidctest.Claims{"sub": "repo:acme@12/app@34:ref:refs/heads/main", "repository": "acme/app"},
			"acme/app",
			"sub=repo:acme@12/* sub=repo:acme/*,repo:acme@12/*", "sub=repo:acme/* sub=repo:acme@1/*",
		},
		{
			oidctest.Claims{"sub": "project_path:acme/team/app:ref_type:branch:ref:main", "project_path": "acme/team/app", "namespace_id": "8"},
			"acme/team/app",
			"project_path=acme/* sub=project_path:acme/*", "namespace_id=7",
		},
		{
			oidctest.Claims{"sub": "org/o1/project/p1/user/u1", "oidc.circleci.com/org-id": "o1", "oidc.circleci.com/project-id": "p1"},
			"p1",
			"oidc.circleci.com/org-id=o1 oidc.circleci.com/project-id=p1 sub=org/o1/* sub=org/o1/project/p1/user/*", "sub=org/o/* organization_slug=acme",
		},
		{oidctest.Claims{"sub": "org/o1/project/p1/user/u2", "oidc.circleci.com/project-id": "p1", "oidc.circleci.com/vcs-origin": "git.test/acme/app"}, "git.test/acme/app", "sub=org/o1/*", ""},
		{
			oidctest.Claims{"sub": "organization:acme:pipeline:app:ref:refs/heads/main:commit:1111:step:test", "organization_slug": "acme", "pipeline_slug": "app"},
			"acme/app",
			"organization_slug=acme sub=organization:acme:*", "organization_id=o1 sub=organization:acm:*",
		},
		{oidctest.Claims{"sub": "system:serviceaccount:ci:build"}, "system:serviceaccount:ci:build", "sub=system:serviceaccount:ci:*", "sub=system:serviceaccount:c:*"},
	} {
		claims := oidctest.Claims{"repository": nil, "repository_owner": nil, "repository_owner_id": nil}
		maps.Copy(claims, tc.claims)
		for want, conditions := range map[bool]string{true: tc.accepts, false: tc.refuses} {
			for condition := range strings.FieldsSeq(conditions) {
				l, err := access.New(access.Config{File: write(t, trustLine+" claim."+condition+"\n", 0o644), OIDC: oidc.Config{Transport: issuer}})
				if err != nil {
					t.Fatal(err)
				}
				if v := l.Judge(t.Context(), basic(issuer.Token(claims)), "a.test/m"); v.Allowed != want || want && v.Name != "ci:"+tc.name {
					t.Errorf("%s: got %+v, want allowed=%v as %s", condition, v, want, tc.name)
				}
			}
		}
	}
}

func TestClaimValuesAreSubstitutedLiterallyIntoOIDCGrants(t *testing.T) {
	t.Parallel()
	l, issuer, _ := startList(t, strings.Replace(trustLine, "*", "git.test/{repository_owner}", 1)+" claim.repository_owner_id=42\n"+
		strings.Replace(trustLine, "*", "other.test", 1)+" claim.repository_owner_id=42 claim.ref=refs/tags/* publish=git.test/{repository}\n")
	branch, tag := basic(issuer.Token(nil)), basic(issuer.Token(oidctest.Claims{"ref": "refs/tags/v1.0.0"}))
	if v := l.Viewer(t.Context(), tag); v.Name != "ci:acme/app" || v.Admin || !v.CanRead("git.test/acme/lib") || !v.CanRead("other.test/m") || v.CanRead("git.test/other/lib") {
		t.Errorf("got viewer %+v", v)
	}
	for path, want := range map[string]bool{"git.test/acme/app": true, "git.test/acme/app/v2": true, "git.test/acme/app2": false, "git.test/acme": false} {
		if l.MayPublish(t.Context(), tag, path).Allowed != want || l.MayPublish(t.Context(), branch, path).Allowed {
			t.Errorf("%s: want publishing %v from a tag and never from a branch", path, want)
		}
	}
	for _, repository := range []any{nil, "", "*", "acme/*", "acme/li?", "acme/[l]ib", "x,git.test", "acme/", "acme/lib.git", "acme/../acme/lib", []string{"acme/lib", "b"}, "a\n\x1b<" + strings.Repeat("b", 500)} {
		v := l.MayPublish(t.Context(), basic(issuer.Token(oidctest.Claims{"ref": "refs/tags/v1", "repository": repository})), "git.test/acme/lib")
		if v.Allowed || v.Name == "" || len(v.Name) > 128 || strings.ContainsAny(v.Name, "\n\x1b<") {
			t.Errorf("repository %q: got %+v, want a denial with a short, plain name", repository, v)
		}
	}
}

func TestAccessEndsWhenTheOIDCTokenOrItsTokenFileLineExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // the fake clock starts at 2000-01-01T00:00:00Z
		l, issuer, _ := startList(t, "day "+hash(ciToken)+" * expires=2000-01-01 publish=*\n"+trustLine+" claim.repository_owner_id=42 expires=2000-01-01T01:30:00+01:00\n")
		start := time.Now()
		for _, tt := range []struct {
			token string
			until time.Duration
		}{{issuer.Token(nil), 6 * time.Minute}, {issuer.Token(oidctest.Claims{"exp": start.Unix() + 7200}), 30 * time.Minute}, {ciToken, 24 * time.Hour}} {
			time.Sleep(tt.until - time.Since(start) - time.Second)
			h := basic(tt.token)
			if v := l.Judge(t.Context(), h, "a.test/m"); !v.Allowed {
				t.Errorf("before %v: got %+v", tt.until, v)
			}
			time.Sleep(time.Second)
			client := l.Viewer(t.Context(), h)
			if v := l.Judge(t.Context(), h, "a.test/m"); v.Allowed || v.Err == nil || l.MayPublish(t.Context(), h, "a.test/m").Allowed || client.CanRead("a.test/m") {
				t.Errorf("at %v: got %+v", tt.until, v)
			}
		}
	})
}

func TestOIDCAuthenticationSurvivesKeyRotationIssuerOutageAndReload(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		line := trustLine + " claim.repository_owner_id=42\n"
		l, issuer, file := startList(t, line)
		judge := func(token string) access.Verdict { return l.Judge(t.Context(), basic(token), "a.test/m") }
		synctest.Wait()
		for minute := range 90 {
			switch minute {
			case 0: // before the first request
				issuer.SetDown(true)
			case 30:
				if err := os.WriteFile(file, []byte("# edited\n"+line), 0o644); err != nil {
					t.Fatal(err)
				}
			case 60:
				issuer.SetDown(false)
				issuer.Rotate()
			case 75:
				issuer.Rotate()
			}
			if v := judge(issuer.Token(nil)); !v.Allowed {
				t.Fatalf("minute %d: got %+v", minute, v)
			}
			time.Sleep(time.Minute)
		}

		withdrawn := issuer.Token(oidctest.Claims{"exp": time.Now().Unix() + 7200})
		issuer.Rotate()
		issuer.Retire()
		time.Sleep(11 * time.Minute)
		if v := judge(withdrawn); !errors.Is(v.Err, oidc.ErrSignature) {
			t.Errorf("withdrawn key: got %+v", v)
		}

		cached := issuer.Token(nil)
		before := judge(cached)
		if err := os.WriteFile(file, []byte(trustLine+" claim.repository_owner_id=7\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if after := judge(cached); !before.Allowed || after.Allowed {
			t.Errorf("got %+v before and %+v after removing the line", before, after)
		}
	})
}

func BenchmarkJudge(b *testing.B) {
	issuer := oidctest.New(b, "https://issuer.test")
	var text strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&text, "t%d %s%d *\n", i, ciToken, i)
	}
	file := filepath.Join(b.TempDir(), "tokens")
	if err := os.WriteFile(file, []byte(text.String()+issuer.Line("ci", "*")), 0o600); err != nil {
		b.Fatal(err)
	}
	l, err := access.New(access.Config{File: file, OIDC: oidc.Config{Transport: issuer}})
	if err != nil {
		b.Fatal(err)
	}
	for name, token := range map[string]string{"static": ciToken + "500", "cached-oidc": issuer.Token(nil)} {
		b.Run(name, func(b *testing.B) {
			h := http.Header{"Authorization": {"Bearer " + token}}
			b.ReportAllocs()
			for b.Loop() {
				if !l.Judge(b.Context(), h, "example.com/m").Allowed {
					b.Fatal("rejected")
				}
			}
		})
	}
}

func TestLineAcceptsOnlyTheTokensOfItsOwnIssuer(t *testing.T) {
	t.Parallel()
	issuer := oidctest.New(t, "https://issuer.test")
	other := strings.Replace(issuer.Line("other", "other.test"), issuer.URL, "https://other.test", 1)
	text := other + issuer.Line("first", "a.test admin") + issuer.Line("second", "b.test")
	l, err := access.New(access.Config{File: write(t, text, 0o644), OIDC: oidc.Config{Transport: issuer}})
	if err != nil {
		t.Fatal(err)
	}
	v, verdict := l.Identify(t.Context(), basic(issuer.Token(nil)))
	hasBothLines := v.Admin && v.CanRead("a.test") && v.CanRead("b.test")
	if !hasBothLines || verdict.Unknown || v.CanRead("other.test") {
		t.Errorf("got %+v, %+v", v, verdict)
	}
}

func TestIssuerOutageIsATemporaryError(t *testing.T) {
	t.Parallel()
	issuer := oidctest.New(t, "https://issuer.test")
	issuer.SetDown(true)
	l, err := access.New(access.Config{File: write(t, issuer.Line("ci", "*"), 0o644), OIDC: oidc.Config{Transport: issuer}})
	if err != nil {
		t.Fatal(err)
	}
	if v := l.Judge(t.Context(), basic(issuer.Token(nil)), "a.test/m"); v.Allowed || cacheapi.ReasonOf(v.Err) != cacheapi.Busy {
		t.Errorf("got %+v", v)
	}
}

func TestTokenGetsOnlyTheGrantsOfLinesThatItMatchesInEveryRespect(t *testing.T) {
	t.Parallel()
	const (
		matching = " audience=" + oidctest.Audience + " claim.repository_owner_id=42"
		narrow   = "narrow oidc:https://issuer.test a.test" + matching + "\n"
	)
	issuer := oidctest.New(t, "https://issuer.test")
	for conditions, want := range map[string][2]bool{ // at first, and after two minutes
		matching: {true, true},
		matching + " expires=2000-01-01T00:01:00Z":     {true, false},
		matching + " claim.repository=acme/other":      {},
		" audience=other claim.repository_owner_id=42": {},
	} {
		wide := "wide oidc:https://issuer.test b.test admin publish=b.test" + conditions + "\n"
		for _, text := range []string{narrow + wide, wide + narrow} {
			synctest.Test(t, func(t *testing.T) {
				l, err := access.New(access.Config{File: write(t, text, 0o644), OIDC: oidc.Config{Transport: issuer}})
				if err != nil {
					t.Fatal(err)
				}
				ctx, h := t.Context(), basic(issuer.Token(nil))
				for _, granted := range want {
					v := l.Viewer(ctx, h)
					got := [4]bool{v.Admin, v.CanRead("b.test/m"), l.Judge(ctx, h, "b.test/m").Allowed, l.MayPublish(ctx, h, "b.test/m").Allowed}
					if got != [4]bool{granted, granted, granted, granted} || !v.CanRead("a.test/m") || l.MayPublish(ctx, h, "a.test/m").Allowed {
						t.Errorf("%s: got %v and %+v, want granted = %v", text, got, v, granted)
					}
					time.Sleep(2 * time.Minute)
				}
			})
		}
	}
}
