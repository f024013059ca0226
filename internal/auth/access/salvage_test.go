package access_test

import (
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/auth/access"
)

const typo = "\nnew short *\n"

// rewrite changes a token file, and waits until it is due for a reload.
func rewrite(t *testing.T, file, text string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	time.Sleep(2 * time.Second)
}

func openFile(t *testing.T, file string) *access.List {
	t.Helper()
	l, err := access.New(access.Config{File: file})
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// grants lists what a token may do with the modules a.test/m and b.test/m.
func grants(t *testing.T, l *access.List, token string) string {
	t.Helper()
	var got []string
	for _, host := range []string{"a", "b"} {
		if l.Judge(t.Context(), basic(token), host+".test/m").Allowed {
			got = append(got, host)
		}
		if l.MayPublish(t.Context(), basic(token), host+".test/m").Allowed {
			got = append(got, "publish-"+host)
		}
	}
	if l.Viewer(t.Context(), basic(token)).Admin {
		got = append(got, "admin")
	}
	return strings.Join(got, " ")
}

func TestInvalidFileKeepsOnlyTheGrantsThatItStillHas(t *testing.T) {
	t.Parallel()
	const line, all = "ci " + ciToken + " * publish=a.test admin", "a publish-a b admin"
	for name, tt := range map[string]struct{ before, after, want string }{
		"unchanged":             {line, line, all},
		"hashed":                {line, "ci " + hash(ciToken) + " * publish=a.test admin", all},
		"renamed":               {line, "job" + line[2:], all},
		"mistyped":              {line, "ci " + ciToken + " * publsh=a.test", all},
		"joined with a line":    {line, "x y-0123456789abcdef * " + line, all},
		"deleted":               {line, "", ""},
		"commented out":         {line, "#" + line, ""},
		"in a trailing comment": {line, "ci # " + ciToken, ""},
		"after a semicolon":     {line, ";" + line, ""},
		"after slashes":         {line, "// " + line, ""},
		"replaced":              {line, "ci x" + ciToken + " *", ""},
		"narrowed":              {line, "ci " + ciToken + " a.test", "a"},
		"with an exclusion":     {line, "ci " + ciToken + " *,!b.test publish=*", "a publish-a"},
		"expired":               {line, line + " expires=1999-01-01", ""},
		"widened":               {"ci " + ciToken + " a.test", line, "a"},
		"wider than a wildcard": {"ci " + ciToken + " a?.test", "ci " + ciToken + " a*.test", ""},
		"added":                 {"", line, ""},
		"anonymous, unchanged":  {"anyone - *", "anyone - *", "a b"},
		"anonymous, mistyped":   {"anyone - a.test", "anyone - a.test, b.test", "a"},
		"anonymous, narrowed":   {"anyone - *", "anyone - *,!b.test", "a"},
		"anonymous, deleted":    {"anyone - *", "", ""},
		"anonymous, added":      {"", "anyone - *", ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			const other = "team " + teamToken + " a.test\n"
			file := write(t, other+tt.before, 0o600)
			l := openFile(t, file)
			rewrite(t, file, other+tt.after+typo)
			if got := grants(t, l, ciToken); got != tt.want || l.Status().GetError() == "" {
				t.Errorf("%s: got %q and %v, want %q and an error", name, got, l.Status(), tt.want)
			}
			if !l.Judge(t.Context(), basic(teamToken), "a.test/m").Allowed {
				t.Errorf("%s: another token stopped working", name)
			}
		})
	}
}

func TestEmptyOrMissingFileChangesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const ci, team = "ci " + ciToken + " a.test\n", "team " + teamToken + " b.test\n"
		file := write(t, ci+team, 0o600)
		l := openFile(t, file)
		want := func(step, want string) {
			t.Helper()
			time.Sleep(2 * time.Second)
			if got := grants(t, l, ciToken) + grants(t, l, teamToken); got != want || !l.Enabled(t.Context()) {
				t.Errorf("%s: got %q, want %q", step, got, want)
			}
		}
		if err := os.Rename(file, file+".old"); err != nil {
			t.Fatal(err)
		}
		want("missing", "ab")
		for _, step := range [][2]string{{" \n", "ab"}, {ci + typo, "a"}, {"", "a"}, {team + typo, "b"}, {"#" + ci + "#" + team, ""}} {
			rewrite(t, file, step[0])
			want(step[0], step[1])
		}
		if err := os.Rename(file+".old", file); err != nil {
			t.Fatal(err)
		}
		want("moved back", "ab")
	})
}

func TestPlaceholderIsNoPasswordEvenIfItWasHashed(t *testing.T) {
	t.Parallel()
	for _, token := range []string{"$RINGMOD_CI_TOKEN", "${RINGMOD_CI_TOKEN}", "file:/run/secrets/ci", "replace-me-with-a-token"} {
		for _, field := range []string{token, hash(token)} {
			l := openFile(t, write(t, "ci "+field+" * publish=* admin\n", 0o600))
			for _, sent := range []string{token, token, `"` + token + `"`} {
				if got := grants(t, l, sent); got != "" {
					t.Errorf("%s grants %q to %s", field, got, sent)
				}
			}
		}
	}
}
