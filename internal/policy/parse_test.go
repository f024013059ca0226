package policy

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/text/encoding/unicode"
)

func mustParse(tb testing.TB, text string) *Rules {
	tb.Helper()
	r, err := Parse([]byte(text))
	if err != nil {
		tb.Fatalf("%v in:\n%s", err, text)
	}
	return r
}

func readFile(tb testing.TB, name string) string {
	tb.Helper()
	data, err := os.ReadFile(name)
	if err != nil {
		tb.Fatal(err)
	}
	return strings.ReplaceAll(string(data), "\r\n", "\n")
}

func TestSavedVariantsHaveTheSameDigest(t *testing.T) {
	t.Parallel()
	text := readFile(t, "testdata/rules.yaml")
	want := mustParse(t, text).Digest()
	replace := func(pairs ...string) string { return strings.NewReplacer(pairs...).Replace(text) }
	utf16, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(replace("\n", "\r\n"))
	for name, variant := range map[string]string{
		"BOM":                 "\ufeff" + text,
		"CRLF":                replace("\n", "\r\n"),
		"UTF-16":              utf16,
		"no final newline":    strings.TrimSpace(text),
		"comments":            "---\n# Rules\n" + replace("\n", " # note\n\n"),
		"smart quotes":        replace(`"*"`, "“*”", `"<v1.4.0"`, "‘<v1.4.0’", `"!example.com/corp/lab"`, "“!example.com/corp/lab”"),
		"single quotes":       replace(`"`, "'"),
		"letter case":         replace("rules:", "Rules:", "min-age", "MIN-AGE", ": deny", ": Deny", "true", "TRUE", "7d", "7D", "<v1", "<V1"),
		"tab after colon":     replace(": ", ":\t"),
		"non-breaking spaces": replace("  ", "\u00a0\u00a0"),
		"unquoted <":          replace(`"<v1.4.0"`, "< 1.4.0"),
		"words":               replace("7d", "1 week", "36h", "1 day 12 hours", "true", "yes"),
		"anchors":             replace("- modules: example.com/old/lib\n    versions: v", "- modules: *old\n    versions: v", "modules: example.com/old", "modules: &old example.com/old"),
		"comma-separated":     replace(`[example.com/corp, "!example.com/corp/lab"]`, "example.com/corp, !example.com/corp/lab"),
	} {
		if r, err := Parse([]byte(variant)); err != nil || r.Digest() != want {
			t.Errorf("%s: digest %q, error %v; want %q", name, r.Digest(), err, want)
		}
	}
	for _, change := range [][]string{{"7d", "8d"}, {"<v1.4.0", "<v1.5.0"}, {"01-31", "01-30"}, {"/lab", "/test"}, {": deny", ": allow"}} {
		if mustParse(t, replace(change...)).Digest() == want {
			t.Errorf("changing %q keeps the digest", change)
		}
	}
}

func TestMistakesAreRefusedWithTheirLine(t *testing.T) {
	t.Parallel()
	// third returns a file with text in line 3.
	third := func(text string) string { return "rules:\n  - modules: example.com/a\n    " + text + "\n" }
	modules := func(text string) string { return "rules:\n  - deny: Bad.\n    modules: " + text + "\n" }
	versions := func(text string) string { return third("versions: " + text + "\n    deny: Bad.") }
	exception := func(text string) string { return "rules: []\nexceptions:\n  - {modules: example.com/a, " + text + "}" }
	for _, tt := range []struct {
		text string
		line int
		fix  string // what the user should write
	}{
		{"", 1, "rules: []"},
		{"# comment\n", 1, "rules: []"},
		{"rules:\n", 1, "rules: []"},
		{"exceptions: []\n", 1, "rules: []"},
		{"rules:\n  - \n", 2, "- modules:"},
		{"rules:\n  modules: example.com\n  deny: Bad.\n", 2, "- modules:"},
		{"- modules: example.com\n  deny: Bad.\n", 1, "rules:"},
		{"rule:\n  - modules: example.com\n", 1, "rules?"},
		{"rules: []\nrules: []\n", 2, ""},
		{"rules: []\nmin-age: 7d\n", 2, "indentation"},
		{"rules:\n\t- modules: example.com\n", 2, "spaces"},
		{"rules:\n  - deny: Bad.\n", 2, "modules"},
		{third(""), 2, "deny"},
		{third("dry-run: true"), 2, "deny"},
		{third("min_age: 7d"), 3, "min-age?"},
		{third("version: v1.0.0"), 3, "versions?"},
		{third("Modules: example.com/b"), 3, "dash"},
		{third("<<: {deny: Bad.}"), 3, "repeat"},
		{third("  min-age: 7d"), 3, "indentation"},
		{third("min-age 7d\n    deny: Bad."), 3, "KEY: VALUE"},
		{third("deny: See this: it leaks."), 3, "quote"},
		{third("deny: true"), 3, "text"},
		{third("deny: false"), 3, "remove"},
		{third("deny:"), 3, ""},
		{third("deny: [example.com/b]"), 3, ""},
		{third("allow: false"), 3, "deny: REASON"},
		{third("allow: example.com/b"), 3, "true"},
		{third("allow: true\n    deny: Bad."), 3, ""},
		{third("min-age: 7"), 3, "7d"},
		{third("min-age: -1d"), 3, "7d"},
		{third("min-age: 1M"), 3, "30d"},
		{third("min-age: 1 month"), 3, "30d"},
		{third("min-age: 99999999999999999999d"), 3, "3650d"},
		{third("vulnerable: true"), 3, "deny"},
		{third("grace: 1d"), 3, "vulnerable: deny"},
		{third("dry-run: maybe"), 3, "true"},
		{modules("*"), 3, "single quotes"},
		{modules("*.example.com"), 3, "single quotes"},
		{modules("[example.com, *]"), 3, "single quotes"},
		{modules("!example.com/a"), 3, "quote"},
		{modules("\n      - example.com\n      - !example.com/a"), 5, "quote"},
		{modules("[]"), 3, ""},
		{modules("none"), 3, ""},
		{modules("all"), 3, "*"},
		{modules("logrus"), 3, "host"},
		{modules("https://example.com/a"), 3, "write example.com/a"},
		{modules("example.com/a@v1.0.0"), 3, "write example.com/a"},
		{modules("example.com/a v1.0.0"), 3, "versions"},
		{modules("example.com/a/..."), 3, "write example.com/a"},
		{modules("example.com/a/"), 3, "write example.com/a"},
		{modules("Example.com/A"), 3, "write example.com/A"},
		{modules(`"!example.com"`), 2, `"*"`},
		{modules("example.com/a,!example.com"), 2, ""},
		{modules("example.com/a,!example.com/b"), 2, ""},
		{modules("example.com/a/v2\n    versions: <v1.4.0"), 2, "v2"},
		{modules("golang.org/toolchain\n    versions: v0.0.1-go1.22.0.linux-amd64"), 4, "go1.24.3"},
		{modules("golang.org/toolchain,example.com\n    versions: <1.24"), 2, "separate"},
		{versions(">=v1.0.0"), 3, "quote"},
		{versions(">v1.0.0"), 3, "quote"},
		{versions("!=v1.0.0"), 3, "quote"},
		{versions(`">v2.0.0 <v1.0.0"`), 3, "list"},
		{versions(`">v1.0.0 <=v1.0.0"`), 3, "list"},
		{versions(`"<v0"`), 3, ""},
		{versions(`[">=v1.0.0", "<v1.4.0"]`), 3, "one value"},
		{versions(`"<v1.0.0, v1.2.0"`), 3, "list"},
		{versions("^1.2.3"), 3, ">="},
		{versions("latest"), 3, "v1.2.3"},
		{versions("v1.02.3"), 3, "v1.2.3"},
		{versions("v1.2.3+build"), 3, "v1.2.3"},
		{versions("<go1.24"), 3, toolchainModule},
		{versions(`""`), 3, ""},
		{exception("reason: Needed."), 3, "expires"},
		{exception("expires: 2030-01-31"), 3, "reason"},
		{exception("reason: Needed., expires: 01/02/2030"), 3, "YYYY-MM-DD"},
		{exception("reason: Needed., expires: 2030-02-30"), 3, "YYYY-MM-DD"},
		{exception("reason: Needed., expires: 2030-01-31, advisories: 1234"), 3, "GO-"},
	} {
		_, err := Parse([]byte(tt.text))
		if err == nil || !strings.HasPrefix(err.Error(), fmt.Sprintf("line %d", tt.line)) || !strings.Contains(err.Error(), tt.fix) {
			t.Errorf("%q: got %v, want an error in line %d that suggests %q", tt.text, err, tt.line, tt.fix)
		}
	}
}

// file returns a rules file in which rule i is in line i+2.
func file(rules ...string) string { return "rules:\n- {" + strings.Join(rules, "}\n- {") + "}\n" }

func TestOnlyShadowedRulesAreRefused(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		shadowed bool
		rules    []string
	}{
		{true, []string{`modules: "*", min-age: 7d`, `modules: a.com, min-age: 0`}},
		{true, []string{`modules: "*", deny: X`, `modules: "*.a.com", allow: true`}},
		{true, []string{`modules: a.com/x, allow: true`, `modules: a.com/x/y, deny: X`}},
		{true, []string{`modules: a.com/x, deny: X`, `modules: a.com/X, allow: true`}},
		{true, []string{`modules: a.com/x*, deny: X`, `modules: a.com/xy*, deny: X`}},
		{true, []string{`modules: "*,!b.com", deny: X`, `modules: a.com, allow: true`}},
		{true, []string{`modules: "*", min-age: 7d`, `modules: "*", min-age: 14d, dry-run: true`}},
		{true, []string{`modules: a.com, deny: X`, `modules: b.com, deny: X`, `modules: [a.com, b.com], allow: true`}},
		{true, []string{`modules: a.com, versions: <v2, deny: X`, `modules: a.com, versions: ">=v2", deny: Y`, `modules: a.com, allow: true`}},
		{false, []string{`modules: "*", min-age: 14d, dry-run: true`, `modules: "*", min-age: 7d`}},
		{false, []string{`modules: "*", min-age: 7d`, `modules: a.com, min-age: 0, deny: X`}},
		{false, []string{`modules: "*,!a.com/x", deny: X`, `modules: a.com, deny: Y`}},
		{false, []string{`modules: a.com/x, allow: true`, `modules: a.com/X, deny: X`}},
		{false, []string{`modules: "a.com/?", deny: X`, `modules: a.com/*, deny: X`}},
		{false, []string{`modules: a.com, versions: <v2, deny: X`, `modules: a.com, versions: <v3, deny: Y`}},
		{false, []string{`modules: "*", versions: <v2, deny: X`, `modules: golang.org/toolchain, versions: <go1.24, deny: Y`}},
	} {
		_, err := Parse([]byte(file(tt.rules...)))
		if e, ok := errors.AsType[*Error](err); (err != nil) != tt.shadowed || tt.shadowed && (!ok || e.Line != len(tt.rules)+1) {
			t.Errorf("%q: got %v, want shadowed = %t", tt.rules, err, tt.shadowed)
		}
	}
}

func TestTruncatedFileNeverMeansNoRules(t *testing.T) {
	t.Parallel()
	text := readFile(t, "testdata/rules.yaml")
	for n := range len(text) {
		if r, err := Parse([]byte(text[:n])); err == nil && r.Len() == 0 {
			t.Errorf("%q is accepted as a file without rules", text[:n])
		}
	}
	if r := mustParse(t, "rules: []"); r.Len() != 0 || r.UsesAge() || r.UsesVulnDB() {
		t.Errorf("an empty list has rules: %+v", r)
	}
}

func TestOversizedFilesAreRefused(t *testing.T) {
	t.Parallel()
	rules := []string{"modules: a.com, deny: &r " + strings.Repeat("x", 100_000)}
	for i := range 100 {
		rules = append(rules, fmt.Sprintf("modules: a%d.com, deny: *r", i))
	}
	for _, text := range []string{"rules: []\n" + strings.Repeat("#", MaxFile), file(rules...)} {
		if _, err := Parse([]byte(text)); err == nil {
			t.Errorf("%.40q is accepted", text)
		}
	}
}

func TestFormattedAgesParse(t *testing.T) {
	t.Parallel()
	for _, want := range []time.Duration{0, time.Second, 90 * time.Second, 90 * time.Minute, 36 * time.Hour, 3650 * day} {
		if got, err := ParseAge(FormatAge(want)); got != want || err != nil {
			t.Errorf("%s: got %s, %v", want, got, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(readFile(f, "testdata/rules.yaml"))
	f.Add(file(`modules: &m ["a.com/[a-c]*", "!a.com/b"], versions: "v1 - v2.3 || !=1.x", deny: X`, `modules: *m, vulnerable: deny, grace: 1w2d`))
	f.Add(file(`modules: golang.org/toolchain, versions: ">go1.22rc1", min-age: 1.5d, dry-run: on`))
	f.Fuzz(func(t *testing.T, text string) {
		r, err := Parse([]byte(text))
		if err != nil {
			if strings.ContainsAny(err.Error(), "\n\x1b") {
				t.Fatalf("the error is not one line of text: %q", err)
			}
			return
		}
		for _, path := range []string{"example.com/old/lib", "a.com/a", toolchainModule} {
			m := module.Version{Path: path, Version: "v1.2.0"}
			checkMessage(t, r.For(path).Decide(m.Version, Facts{Now: now}).Message(m))
		}
	})
}
