package access_test

import (
	"bytes"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
)

const developers = signInLine + peopleLine + "group=go\n"

func TestNormalizeHashesTokensAndRedactHidesSecrets(t *testing.T) {
	t.Parallel()
	people := signInLine + " web-secret=s3cret public-secret=s3cret" + peopleLine + "group=go\n"
	got, err := access.Normalize([]byte("# " + teamToken + "\r\nci\t'" + ciToken + "'  * admin # note\n\nblock sub=1 # left\n" + people))
	if want := "ci " + hash(ciToken) + " * admin\nblock sub=1\n" + people; err != nil || got != want {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
	if got, want := access.Redact(got), "ci "+hash(ciToken)[:15]+"... * admin\nblock sub=1\n"+strings.ReplaceAll(people, "s3cret", "(hidden)"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestIntersectKeepsCommonGrantsAndAllBlocks(t *testing.T) {
	t.Parallel()
	ci, team, nobody := "ci "+hash(ciToken)+" *\n", "team "+hash(teamToken)+" *\n", access.Intersect()
	for _, tt := range [][3]string{
		{ci + team, ci, ci},
		{ci, team, nobody},
		{ci, "", ci},
		{ci, "invalid", nobody},
		{ci, strings.Replace(ci, "*", "a.test", 1), nobody},
		{developers + "block sub=1\n", "block sub=2\nblock sub=1\n" + developers, developers + "block sub=1\nblock sub=2\n"},
		{ci + developers, ci + strings.Replace(developers, "=cli", "=other", 1), ci},
		{developers, signInLine + peopleLine + "group=sre\nblock sub=1\n", nobody + "block sub=1\n"},
	} {
		if got := access.Intersect(tt[0], tt[1]); got != tt[2] {
			t.Errorf("%q: got %q", tt, got)
		}
	}
	l, err := access.New(access.Config{File: write(t, nobody, 0o644)})
	if err != nil || l.Judge(t.Context(), nil, "").Allowed {
		t.Errorf("%q is open or invalid: %v", nobody, err)
	}
}

// FuzzNormalize checks that Normalize is idempotent, and that an intersection always loads.
func FuzzNormalize(f *testing.F) {
	f.Add(developers+"block email=a@b.test sub=1 # c", "block "+ciToken+" * admin\nx - a.test")
	f.Add(signInLine+" grace=1d omit-scope=groups"+peopleLine+"group=go audience=", developers+trustLine+" claim.sub=1")
	f.Add(developers+"block claim.a=1 claim.b=2 claim.https://a.test/c='3,4' # claim.d", "ci ${RINGMOD_CI_TOKEN} *\nblock claim.a=1")
	f.Fuzz(func(t *testing.T, a, b string) {
		a, _ = access.Normalize([]byte(a))
		b, _ = access.Normalize([]byte(b))
		for _, text := range []string{a, b, access.Intersect(a, b)} {
			if again, err := access.Normalize([]byte(text)); again != text {
				t.Errorf("%q became %q, %v", text, again, err)
			}
		}
	})
}

func TestMalformedBlocksAndSignInFieldsAreRejected(t *testing.T) {
	t.Parallel()
	var files []string
	for _, rest := range []string{
		"", "a@b.test", "email=", "email=a", "email=*@b.test", "email=@b.test", "email=dev:a@b.test", "email=<a@b.test>", "sub=1;2", "group=go", ciToken,
		"claim.=1", "claim.oid", "claim.oid=", "claim.oid=a*", "claim.a,b=1", "claim.{oid}=1", "oid=1",
	} {
		files = append(files, developers+"block "+rest)
	}
	for _, field := range []string{"grace=73h", "grace=-1h", "grace=soon", "grace-modules=yes", "read-only-lifetime=4d", "omit-scope=openid"} {
		files = append(files, signInLine+" "+field+peopleLine+"group=go")
	}
	for _, text := range files {
		if _, err := access.Normalize([]byte(text)); err == nil || strings.Contains(err.Error(), ciToken) {
			t.Errorf("%q: got %v, want an error without the token", text, err)
		}
	}
}

func TestGrantsThatAreNamedBlockKeepTheirMeaning(t *testing.T) {
	t.Parallel()
	const token = "email=" + ciToken
	l, issuer, _ := startList(t, "block "+hash(token)+" *\nblock oidc:https://issuer.test a.test/{repository} audience="+oidctest.Audience+" claim.repository_owner_id=42")
	for _, token := range []string{token, issuer.Token(nil)} {
		if v := l.Judge(t.Context(), basic(token), "a.test/acme/app"); !v.Allowed {
			t.Errorf("got %+v", v)
		}
	}
}

func TestLikelyMistakesLoadWithAWarning(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]int{
		peopleLine + "group=ops;dev": 1, peopleLine + "group=[dev]": 1, peopleLine + "domain=a.test|b.test": 1, peopleLine + "claim.roles=a;b": 1,
		"block sub=1,claim.oid=2": 1, "block claim.oid=1,email=a@b.test": 1, "block claim.oid=YQ==,2": 0,
		"block email=someone@example.com *": 1, peopleLine + "group=a%3Bb claim.sub=auth0|1 publish=a.test;b.test": 0,
	} {
		var log bytes.Buffer
		_, err := access.New(access.Config{File: write(t, developers+line, 0o600), OIDC: oidc.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}})
		if got := access.Warnings([]byte(developers + line)); err != nil || len(got) != want || strings.Count(log.String(), "WARN") != want {
			t.Errorf("%q: got %q, %v, and the log %q", line, got, err, &log)
		}
	}
}

func TestStatusAndLogFollowTheMeaningOfTheOwnFile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		file := write(t, "ci "+ciToken+" a.test,b.test admin publish=a.test\nall - c.test", 0o600)
		l, err := access.New(access.Config{File: file, Settings: oidctest.NewSettings("all - *"), OIDC: oidc.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}})
		if err != nil || l.Judge(t.Context(), nil, "a.test/m").Allowed {
			t.Fatalf("the file does not take precedence: %v", err)
		}
		first := l.Status().GetDigest()
		for _, tt := range []struct {
			text            string
			changed, failed bool
		}{
			{"all - c.test # public\nci " + hash(ciToken) + " b.test,a.test publish=a.test admin", false, false},
			{"all - c.test\nci " + ciToken + " a.test,b.test admin publish=a.test\ntypo", false, true},
			{"all - c.test\nteam " + teamToken + " * admin", true, false},
		} {
			if err := os.WriteFile(file, []byte(tt.text), 0o600); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			s := l.Status()
			if (s.GetDigest() != first) != tt.changed || (s.GetUnchangedFor().AsDuration() == 0) != tt.changed || (s.GetError() != "") != tt.failed {
				t.Errorf("%+v: got %v", tt, s)
			}
		}
		if got := log.String(); strings.Count(got, "added=") != 1 || !strings.Contains(got, `added="team (admin)" removed="ci (admin)"`) {
			t.Errorf("got the log %q", got)
		}
	})
}
