package access_test

import (
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/auth/access"
)

const (
	ciToken   = "ci-JX2wq5bTdcqHmS"
	teamToken = "payments-8vR3nLk0"
)

func hash(token string) string {
	sum := sha256.Sum256([]byte(token))
	return "sha256:" + hex.EncodeToString(sum[:])
}

func write(t *testing.T, text string, mode os.FileMode) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(file, []byte(text), mode); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(file, mode); err != nil { // override the umask
		t.Fatal(err)
	}
	return file
}

func basic(token string) http.Header {
	r := &http.Request{Header: http.Header{}}
	r.SetBasicAuth("any-login", token)
	return r.Header
}

func TestReadAccessIsTheUnionOfTokenAndAnonymousPatterns(t *testing.T) {
	t.Parallel()
	l, err := access.New(access.Config{File: write(t, `# tokens and modules
payments `+hash(teamToken)+` git.example.com/payments,git.example.com/shared/*
ci       `+ciToken+` *,!git.example.com/secret
anyone   - *,!git.example.com
`, 0o600)})
	if err != nil {
		t.Fatal(err)
	}
	none, wrong, team, ci := http.Header{}, basic("wrong"), basic(teamToken+"\n"), http.Header{"Authorization": {"bearer " + ciToken}}
	for _, tt := range []struct {
		path                  string
		none, wrong, team, ci bool // whether each client may read path
	}{
		{"github.com/pkg/errors", true, true, true, true},
		{"git.example.com/payments", false, false, true, true},
		{"git.example.com/payments/v2", false, false, true, true},
		{"git.example.com/payments-old", false, false, false, true},
		{"git.example.com/shared", false, false, false, true},
		{"git.example.com/shared/log", false, false, true, true},
		{"git.example.com/secret/plan", false, false, false, false},
		{"", true, true, true, true},
	} {
		for _, client := range []struct {
			name    string
			h       http.Header
			allowed bool
		}{{"", none, tt.none}, {"", wrong, tt.wrong}, {"payments", team, tt.team}, {"ci", ci, tt.ci}} {
			want := access.Verdict{Name: client.name, Shown: len(client.h) > 0, Unknown: len(client.h) > 0 && client.name == "", Allowed: client.allowed, Open: tt.none}
			if got := l.Judge(t.Context(), client.h, tt.path); got != want {
				t.Errorf("%q with %v: got %+v, want %+v", tt.path, client.h, got, want)
			}
		}
	}
}

func TestTokenIsRequiredWithoutAnAnonymousEntry(t *testing.T) {
	t.Parallel()
	l, err := access.New(access.Config{File: write(t, "ci "+ciToken+" *\n", 0o600)})
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"", "github.com/pkg/errors"} {
		if got := l.Judge(t.Context(), http.Header{}, path); got != (access.Verdict{}) {
			t.Errorf("%q: got %+v", path, got)
		}
		if got := l.Judge(t.Context(), basic(ciToken), path); !got.Allowed || got.Open {
			t.Errorf("%q with a token: got %+v", path, got)
		}
	}
}

func TestInvalidTokenFilesAreRejectedWithoutRevealingTokens(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, text string
		mode       os.FileMode
		want       string // substring of the error, or empty if the file is valid
	}{
		{"world-readable tokens", "ci " + ciToken + " *", 0o644, "chmod o="},
		{"world-readable hashes", "ci " + hash(ciToken) + " *", 0o644, ""},
		{"a short token", "ci 123 *", 0o600, "line 1: token is too short: 3"},
		{"a short hash", "# first\nci sha256:1234 *", 0o600, "line 2: sha256: must be followed by 64"},
		{"a long hash", "ci " + hash(ciToken) + "00 *", 0o600, "64 hexadecimal"},
		{"spaces between patterns", "ci " + ciToken + " a.example, b.example", 0o600, "expected 3 fields"},
		{"a URL", "ci " + ciToken + " https://git.example.com", 0o600, "GOPRIVATE"},
		{"a broken pattern", "ci " + ciToken + " git.example.com/[", 0o600, "GOPRIVATE"},
		{"only exclusions", "ci " + ciToken + " !git.example.com", 0o600, "only exclusions"},
		{"a token twice", "ci " + ciToken + " a.example\nx " + hash(ciToken) + " b.example", 0o600, "line 2: duplicate token"},
		{"two anonymous entries", "anyone - a.example\nanyone - b.example", 0o600, "line 2: duplicate anonymous entry"},
		{"no entries", "# ci\n", 0o600, "grants no access"},
		{"an exclusion with a version", "ci " + ciToken + " *,!github.com/acme/lib@v1.2.3", 0o600, "line 1: the third field must list GOPRIVATE patterns: after !: \"github.com/acme/lib@v1.2.3\""},
		{"an exclusion with a minus", "ci " + ciToken + " *,-github.com/acme", 0o600, "write !github.com/acme"},
		{"a comma at the end", "ci " + ciToken + " a.example,", 0o600, "comma"},
		{"a slash at the end", "ci " + ciToken + " a.example/team/", 0o600, "write a.example/team"},
		{"all instead of *", "ci " + ciToken + " all", 0o600, "* for all"},
		{"a line commented out with a semicolon", ";ci " + ciToken + " *", 0o600, "use #"},
		{"a byte-order mark before a comment within the file", "x " + teamToken + " *\n\ufeff#ci " + ciToken + " *", 0o600, "line 2: name starts with"},
		{"a hidden character in a token", "x \u200b" + teamToken + " *", 0o600, "invisible"},
		{"token and patterns swapped", "ci git.example.com/payments " + ciToken, 0o600, "after name and token"},
		{"a token with dots in the third field", "ci git.example.com/payments " + ciToken + ".example@x", 0o600, "after name and token"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			file := write(t, tt.text, tt.mode)
			_, err := access.New(access.Config{File: file})
			switch {
			case tt.want == "" && err != nil:
				t.Error(err)
			case tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want) || !strings.HasPrefix(err.Error(), file)):
				t.Errorf("got %v, want %q", err, tt.want)
			case err != nil && strings.Contains(err.Error(), ciToken):
				t.Errorf("the error contains a token: %v", err)
			}
		})
	}
}

func TestEquivalentTokenFileSyntaxAndEncodingsGrantTheSameAccess(t *testing.T) {
	t.Parallel()
	const allowed, excluded = "github.com/pkg/errors", "github.com/acme/lib"
	sum := hash(ciToken)
	for name, text := range map[string]string{
		"plain":                              "ci " + ciToken + " *,!github.com/acme\n",
		"dots":                               "ci " + ciToken + " *,!github.com/acme/...\n",
		"capitals":                           "ci " + ciToken + " *,!GitHub.com/acme\n",
		"semicolon":                          "ci " + ciToken + " *;!github.com/acme\n",
		"quotes":                             `ci "` + ciToken + `" "*,!github.com/acme"` + "\n",
		"quotes around each":                 `"ci" '` + ciToken + `' "*","!github.com/acme"` + "\n",
		"a trailing comment":                 "ci " + ciToken + " *,!github.com/acme # until May\n",
		"a comment, no space":                "ci " + ciToken + " *,!github.com/acme #until May\n",
		"hash":                               "ci " + sum + " *,!github.com/acme\n",
		"hash in capitals":                   "ci " + strings.ToUpper(sum) + " *,!github.com/acme\n",
		"hash with a dash":                   "ci " + strings.Replace(sum, "sha", "SHA-", 1) + " *,!github.com/acme\n",
		"a byte-order mark":                  "\ufeffci " + ciToken + " *,!github.com/acme\r\n",
		"a byte-order mark before a comment": "\ufeff#x " + teamToken + " *\r\nci " + ciToken + " *,!github.com/acme\r\n",
		"UTF-16":                             utf16(" ci " + ciToken + " *,!github.com/acme\r\n"),
	} {
		l, err := access.New(access.Config{File: write(t, text, 0o600)})
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		for _, token := range []string{ciToken, `"` + ciToken + `"`} {
			if !l.Judge(t.Context(), basic(token), allowed).Allowed || l.Judge(t.Context(), basic(token), excluded).Allowed {
				t.Errorf("%s: token %s must read everything except the excluded module", name, token)
			}
		}
		if l.Judge(t.Context(), basic(teamToken), allowed).Allowed {
			t.Errorf("%s: a commented-out token grants access", name)
		}
	}
}

// Code hosts serve the same repository whatever the case of its path, and with or without a .git
// suffix.
func TestExclusionsIgnoreCaseAndTheGitSuffix(t *testing.T) {
	t.Parallel()
	l, err := access.New(access.Config{File: write(t, "ci "+ciToken+" *,!github.com/Acme/lib,!git.example.com/[a-z]*/secret,!git.example.com/open/*\n", 0o600)})
	if err != nil {
		t.Fatal(err)
	}
	for path, allowed := range map[string]bool{
		"github.com/Acme/lib": false, "github.com/acme/lib": false, "github.com/acme/LIB/v2": false, "github.com/Acme/lib.git": false, "github.com/acme/lib.git/v2": false,
		"git.example.com/Team/Secret": false, "git.example.com/team/secret.git": false,
		"github.com/acme/lib2": true, "github.com/acme/lib.github": true, "github.com/acme": true,
		"git.example.com/open/x": false, "git.example.com/open": true,
	} {
		if got := l.Judge(t.Context(), basic(ciToken), path); got.Allowed != allowed {
			t.Errorf("%s: got %v, want %v", path, got.Allowed, allowed)
		}
	}
}

// utf16 encodes ASCII text as UTF-16LE with a byte-order mark, as Windows PowerShell does.
func utf16(text string) string {
	return "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00"
}

func TestRemovedTokenIsRevokedWithinASecond(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		file := write(t, "ci "+ciToken+" *\n", 0o600)
		l, err := access.New(access.Config{File: file})
		if err != nil {
			t.Fatal(err)
		}
		if !l.Judge(t.Context(), basic(ciToken), "a.example/m").Allowed {
			t.Error("the token grants no access")
		}
		if err := os.WriteFile(file, []byte("payments "+teamToken+" *\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if l.Judge(t.Context(), basic(ciToken), "a.example/m").Allowed || !l.Judge(t.Context(), basic(teamToken), "a.example/m").Allowed {
			t.Error("the file was not read again")
		}
	})
}

func TestPublishingRequiresAPublishGrant(t *testing.T) {
	t.Parallel()
	l, err := access.New(access.Config{File: write(t, "ci "+ciToken+" * publish=git.example.com,!git.example.com/secret # since May\npayments "+teamToken+" * # all\nanyone - *\n", 0o600)})
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		token, path string
		want        access.Verdict
	}{
		{ciToken, "git.example.com/m", access.Verdict{Name: "ci", Shown: true, Allowed: true}},
		{ciToken, "git.example.com/secret", access.Verdict{Name: "ci", Shown: true}},
		{ciToken, "example.com/m", access.Verdict{Name: "ci", Shown: true}},
		{teamToken, "git.example.com/m", access.Verdict{Name: "payments", Shown: true}},
		{"wrong", "git.example.com/m", access.Verdict{Shown: true}},
	} {
		if got := l.MayPublish(t.Context(), basic(tt.token), tt.path); got != tt.want {
			t.Errorf("%s with %s: got %+v, want %+v", tt.path, tt.token, got, tt.want)
		}
	}
	if got := l.MayPublish(t.Context(), http.Header{}, "git.example.com/m"); got != (access.Verdict{}) {
		t.Errorf("without a token: got %+v", got)
	}
	for _, line := range []string{"anyone - * publish=*", "ci " + ciToken + " * publish=!example.com", "ci " + ciToken + " * publish=", "ci " + ciToken + " * publish"} {
		if _, err := access.New(access.Config{File: write(t, line+"\n", 0o600)}); err == nil {
			t.Errorf("%q was accepted", line)
		}
	}
}

func TestIncompleteOrContradictoryLineInvalidatesTheFile(t *testing.T) {
	t.Parallel()
	for _, line := range []string{
		"ci",
		"ci " + ciToken,
		"//ci " + ciToken + " *", // meant as a comment, so it must not grant access
		"ci sha256:abcd *",
		"ci oidc:https://issuer.test !a.test audience=a claim.sub=x",
		"ci oidc:https://issuer.test {repository} audience=a claim.sub=x",
		trustLine + " claim.sub=x claim.=y",
		trustLine + " claim.sub=x group=go",
		trustLine + " claim.sub=x domain=example.com",
		signInLine + " web-secret=" + peopleLine + "group=go",
	} {
		if _, err := access.New(access.Config{File: write(t, line+"\n", 0o600)}); err == nil {
			t.Errorf("%q is accepted", line)
		}
	}
}

func TestEmptyTokenIsAnonymousRatherThanUnknown(t *testing.T) {
	t.Parallel()
	l, err := access.New(access.Config{File: write(t, "anyone - a.test\n", 0o600)})
	if err != nil {
		t.Fatal(err)
	}
	for token, want := range map[string]bool{"": false, ciToken: true} {
		if _, v := l.Identify(t.Context(), basic(token)); v.Unknown != want {
			t.Errorf("%q: got %+v", token, v)
		}
	}
}

func TestTokenWithAnotherAuthenticationSchemeIsIgnored(t *testing.T) {
	t.Parallel()
	l, err := access.New(access.Config{File: write(t, "ci "+ciToken+" *\n", 0o600)})
	if err != nil {
		t.Fatal(err)
	}
	if v := l.Judge(t.Context(), http.Header{"Authorization": {"Negotiate " + ciToken}}, "a.test/m"); v != (access.Verdict{}) {
		t.Errorf("got %+v", v)
	}
}
