package patterns_test

import (
	"math/rand/v2"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/config/patterns"
)

func TestParseNormalizesUnambiguousInput(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ text, want string }{
		{"", ""},
		{" ,\n", ""},
		{"git.example.com, corp.example.com", "git.example.com,corp.example.com"},
		{"git.example.com,corp.example.com\n", "git.example.com,corp.example.com"},
		{"git.example.com\r\ncorp.example.com\r\n", "git.example.com,corp.example.com"},
		{"git.example.com;\tcorp.example.com\u00a0github.com/acme;", "git.example.com,corp.example.com,github.com/acme"},
		{`"git.example.com, corp.example.com"`, "git.example.com,corp.example.com"},
		{`"git.example.com",'corp.example.com'`, "git.example.com,corp.example.com"},
		{`"git.example.com","corp.example.com"`, "git.example.com,corp.example.com"},
		{`'"git.example.com"'`, "git.example.com"},
		{"“git.example.com”", "git.example.com"},
		{`["git.example.com", "corp.example.com"]`, "git.example.com,corp.example.com"},
		{`["git.example.com"]`, "git.example.com"},
		{"https://git.example.com", "git.example.com"},
		{"https://bot:hunter2@Git.Example.com:8443/Team/", "git.example.com/Team"},
		{"https://git.example.com/team/*", "git.example.com/team/*"},
		{"git@git.example.com", "git.example.com"},
		{"git.example.com:443", "git.example.com"},
		{"git.example.com/team//", "git.example.com/team"},
		{"git.example.com/team/...", "git.example.com/team"},
		{"*.Corp.example.com:8443/...", "*.corp.example.com"},
		{"GitHub.com/Azure", "github.com/Azure"},
		{"a.example,a.example", "a.example"},
		{"git.example.com/team/lib.git", "git.example.com/team/lib.git,git.example.com/team/lib"},
		{"git.example.com/team/lib.git/", "git.example.com/team/lib.git,git.example.com/team/lib"},

		// These valid GOPRIVATE values are unchanged.
		{"*", "*"},
		{"none", "none"},
		{"*.corp.example.com,rsc.io/private,github.com/acme/*", "*.corp.example.com,rsc.io/private,github.com/acme/*"},
		{"git.sr.ht/~acme,gopkg.in,gopkg.in/yaml.v2,10.0.0.1", "git.sr.ht/~acme,gopkg.in,gopkg.in/yaml.v2,10.0.0.1"},
		{`git\.example\.com,git[.]example[.]com,git?example?com`, `git\.example\.com,git[.]example[.]com,git?example?com`},
		{"git.example.com/[Tt]eam,git.example.com/[^a-c; ]*", "git.example.com/[Tt]eam,git.example.com/[^a-c; ]*"},
		{"git.example.com/*.git", "git.example.com/*.git"},
	} {
		got, err := patterns.Parse(tt.text)
		if err != nil || got != tt.want {
			t.Errorf("%q: got %q, %v, want %q", tt.text, got, err, tt.want)
		}
		if again, err := patterns.Parse(got); err != nil || again != got {
			t.Errorf("%q is read as %q, %v", got, again, err)
		}
	}
}

func TestParseRejectsUnmatchablePatternsWithAHint(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ text, want string }{
		{"corp", "start with a host, such as corp.example.com"},
		{"git.example.com,corp/team", "corp.example.com/team"},
		{"https://localhost:8080", "start with a host"},
		{"~acme", "start with a host"},
		{"/srv/git", "start with a host"},
		{"all", "write *"},
		{"...", "write *"},
		{"off", "write none"},
		{".example.com", "write *.example.com, and example.com as well"},
		{"git.example.com.", "write git.example.com"},
		{"git.example.com./team", "write git.example.com/team"},
		{"github.com/acme...", "write github.com/acme*"},
		{"github.com/.../lib", "write github.com/*/lib"},
		{"git@github.com:acme/lib.git", "write github.com/acme/lib"},
		{"https://github.com/acme/lib.git", "write github.com/acme/lib"},
		{"ssh://git@github.com/acme/lib.git/", "write github.com/acme/lib"},
		{"https://github.com/acme?tab=repositories", "write github.com/acme"},
		{"https://github.com/acme/lib/tree/main", "write github.com/acme/lib"},
		{"https://github.com/acme/lib/wiki", "write github.com/acme/lib"},
		{"github.com/!azure/sdk", "write github.com/Azure/sdk"},
		{"github.com%2Facme", "write github.com/acme"},
		{"github.com/acme/lib@v1.2.3", "write github.com/acme/lib"},
		{"example.com@v1.2.3", "patterns cannot name a version: write example.com"},
		{`.*\.corp\.example\.com`, "write *.corp.example.com"},
		{`^git\.example\.com/.+$`, "write git.example.com/*"},
		{"git.example.com/[^/]+", "write git.example.com/*"},
		{"git.example.com|corp.example.com", "commas"},
		{"*.example.com,!git.example.com", "exclusions"},
		{`"git.example.com`, "write git.example.com"},
		{"“git.example.com", "write git.example.com"},
		{"[", "invalid char '['"},
		{"git.example.com/[", "invalid char '['"},
		{"git.example.com/[z-a]", "invalid char '['"},
		{"github.com/{acme,other}", "invalid char '{'"},
		{"git.exam\u200bple.com", `invalid char '\u200b'`},
		{"git[lh]ab/team", "missing dot"},
		{"?", "missing dot"},
		{`git.example.com/\*`, `invalid char '\\'`},
		{"https://github.com/acme?token=hunter2", "write github.com/acme"},
		{"git.example.com/a\\", "write git.example.com/a"},
		{"https://bot:hunter2@git.example.com/lib.git", "write git.example.com/lib"},
		{"https://hunter2@git.example.com/lib.git", "write git.example.com/lib"},
		{"https://bot:/hunter2@git.example.com/lib", "write git.example.com/lib"},
		{"bot:hunter2@git.example.com/a b", "start with a host"},
	} {
		got, err := patterns.Parse(tt.text)
		if err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%q: got %q, %v, want one line with %q", tt.text, got, err, tt.want)
		} else if strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: the error contains a password: %v", tt.text, err)
		}
	}
}

func TestParseRuleSplitsValidListsIntoInclusionsAndExclusions(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ text, include, exclude, err string }{
		{"*", "*", "", ""},
		{"git.example.com/a,git.example.com/b;git.example.com/c/...", "git.example.com/a,git.example.com/b,git.example.com/c", "", ""},
		{"*,!github.com/acme/...", "*", "github.com/acme", ""},
		{"*,!GitHub.com/Acme", "*", "github.com/Acme", ""},
		{`"*,!github.com/acme"`, "*", "github.com/acme", ""},
		{`"*","!github.com/acme"`, "*", "github.com/acme", ""},
		{"!github.com/acme/lib.git,*", "*", "github.com/acme/lib.git,github.com/acme/lib", ""},
		{"!github.com/acme", "", "github.com/acme", ""},

		{"*,-github.com/acme", "", "", "write !github.com/acme"},
		{`*,\!github.com/acme`, "", "", "write !github.com/acme"},
		{"*,!github.com/acme/lib@v1.2.3", "", "", "cannot name a version"},
		{"*,!acme", "", "", "start with a host"},
		{"*,", "", "", "empty pattern"},
		{"*,,a.example", "", "", "empty pattern"},
		{`"*,"`, "", "", "empty pattern"},
		{"*,!", "", "", "after !"},
		{"", "", "", "empty pattern"},
		{"all", "", "", "write *"},
		{"https://git.example.com", "", "", "write git.example.com"},
		{"git.example.com:443/team", "", "", "write git.example.com/team"},
		{"git.example.com/team/", "", "", "write git.example.com/team"},
	} {
		include, exclude, err := patterns.ParseRule(tt.text)
		if include != tt.include || exclude != tt.exclude || (err != nil) != (tt.err != "") || err != nil && !strings.Contains(err.Error(), tt.err) {
			t.Errorf("%q: got %q, %q, %v, want %q, %q, %q", tt.text, include, exclude, err, tt.include, tt.exclude, tt.err)
		}
	}
}

// paths are module paths of various forms.
var paths = []string{
	"git.example.com/team/lib", "git.example.com", "a.b-c.example/x/v2", "github.com/Azure/go_sdk.v3/~x", "gopkg.in/yaml.v2",
	"gopkg.in/acme/x-y.v1", "10.0.0.1/aB", "git.sr.ht/~acme/con-x/lib.git",
}

func TestValidPatternsStillMatchTheirModulesAfterParsing(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(1, 2))
	for range 2_000 {
		var list, matched []string
		for range 1 + rng.IntN(3) {
			p := paths[rng.IntN(len(paths))]
			list, matched = append(list, glob(rng, p)), append(matched, p)
		}
		text := strings.Join(list, []string{",", ",,", "/,"}[rng.IntN(3)])
		got, err := patterns.Parse(text)
		for _, p := range matched {
			if !module.MatchPrefixPatterns(text, p) {
				t.Fatalf("%q does not match %s: the test is wrong", text, p)
			}
			if err != nil || !module.MatchPrefixPatterns(got, p) {
				t.Fatalf("%q matches %s; got %q, %v, which does not", text, p, got, err)
			}
		}
	}
}

// glob returns a random pattern that matches a prefix of p.
func glob(rng *rand.Rand, p string) string {
	elems := strings.Split(p, "/")
	var b strings.Builder
	for _, c := range strings.Join(elems[:1+rng.IntN(len(elems))], "/") {
		switch n := rng.IntN(24); {
		case c == '/' || n > 6:
			b.WriteRune(c)
		case n == 0:
			b.WriteString("*")
		case n == 1:
			b.WriteString(string(c) + "*")
		case n == 2:
			b.WriteString("?")
		case n == 3:
			b.WriteString("[\\" + string(c) + "]")
		case n == 4:
			b.WriteString("[^; !]")
		case n == 5:
			b.WriteString("[;\\" + string(c) + " ]")
		default:
			b.WriteString("\\" + string(c))
		}
	}
	return b.String()
}

func TestHostListsInMixedFormatsMatchModulesOnTheirHosts(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(3, 4))
	pick := func(choices ...string) string { return choices[rng.IntN(len(choices))] }
	for range 2_000 {
		var text strings.Builder
		var below []string
		outerQuote, quote := pick("", "", `"`, "`"), pick("", "'")
		for n := range 1 + rng.IntN(4) {
			if n > 0 {
				text.WriteString(pick(",", ", ", " ", "\n", "\r\n", ";", " ; ", "\u00a0", ",\n  ", "\t"))
			}
			host := pick("git.example.com", "corp.example.com", "a-b.example", "x.y.z.example")
			below = append(below, host+pick("", "/lib", "/Team/lib", "/team/lib/v2"))
			if rng.IntN(3) == 0 {
				host = pick(strings.ToUpper(host), strings.ToUpper(host[:1])+host[1:])
			}
			text.WriteString(quote + pick("", "", "https://", "ssh://git@") + host + pick("", "", ":8443") + pick("", "", "/", "/...") + quote)
		}
		list := outerQuote + text.String() + outerQuote + pick("", "\n", "\r\n", " ", ",")
		got, err := patterns.Parse(list)
		for _, p := range below {
			if err != nil || !module.MatchPrefixPatterns(got, p) {
				t.Fatalf("%q: got %q, %v, which does not match %s", list, got, err, p)
			}
		}
	}
}

// FuzzParse checks that Parse is idempotent and that a list still matches every module that it
// matched before parsing.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{
		"git.example.com, corp.example.com", `"https://u:p@Git.example.com:1/x/..."`, "git.example.com/[^a; ]*,a.example/x.git",
		`git\.example\.com`, "git@github.com:acme/lib.git", ".*|...", "a.b@v1", "a?b~1/[.]/*", "a.b[/]c",
	} {
		for _, p := range paths {
			f.Add(seed, p)
		}
	}
	f.Fuzz(func(t *testing.T, text, path string) {
		got, err := patterns.Parse(text)
		matched := module.CheckPath(path) == nil && module.MatchPrefixPatterns(text, path)
		switch {
		case err != nil && strings.Contains(err.Error(), "\n"):
			t.Errorf("%q: more than one line: %v", text, err)
		case err != nil && matched && !strings.Contains(text, ","):
			t.Errorf("%q matches %s and is refused: %v", text, path, err)
		case err != nil:
			return
		case matched && !module.MatchPrefixPatterns(got, path):
			t.Errorf("%q matches %s, %q does not", text, path, got)
		}
		if again, err := patterns.Parse(got); err != nil || again != got {
			t.Errorf("%q: %q is read as %q, %v", text, got, again, err)
		}
	})
}
