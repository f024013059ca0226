package policy

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// Gateways compare digests, so a changed one would report different rules during an upgrade.
func TestDigestsOfExistingFilesAreStable(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ want, text string }{
		{"e3b0c44298fc1c14", "rules: []"},
		{"7dfb2abbd5c7482a", readFile(t, "testdata/rules.yaml")},
		{"47457fcdbc365aad", file("modules: a.com, allow: true, min-age: 0, vulnerable: allow, licenses: any")},
		{"e34987e842ea4c3d", file(`modules: [a.com, "!a.com/b"], versions: v1, deny: X, min-age: 1d, vulnerable: deny, grace: 2d, licenses: [MIT, ISC], dry-run: true`)},
		{"f9e02932247cca6a", "rules: []\nexceptions: [{modules: a.com, advisories: GO-1, reason: X, expires: 2030-01-01}]"},
	} {
		if got := mustParse(t, c.text).Digest(); got != c.want {
			t.Errorf("got digest %s, want %s for:\n%s", got, c.want, c.text)
		}
	}
}

// digestChanges has pairs of files that differ in one setting. Each key and each field of rule needs one.
var digestChanges = []struct{ format, a, b string }{
	{"rules: [{deny: X, modules: %s}]", "a.com", "b.com"},
	{`rules: [{deny: X, modules: [a.com, "!a.com/%s"]}]`, "a", "b"},
	{"rules: [{modules: a.com, deny: X, versions: %s}]", "v0", "v1"},
	{"rules: [{modules: a.com, deny: %s}]", "X", "Z"},
	{"rules: [{modules: a.com, %s}]", "allow: true", "vulnerable: allow"},
	{"rules: [{modules: a.com, min-age: %s}]", "1d", "2d"},
	{"rules: [{modules: a.com, vulnerable: deny, grace: %s}]", "1d", "2d"},
	{"rules: [{modules: a.com, licenses: %s}]", "MIT", "ISC"},
	{"rules: [{modules: a.com, deny: X, dry-run: %s}]", "true", "false"},
	{"rules: []\nexceptions: [{modules: a.com, reason: X, expires: %s}]", "2030-01-01", "2030-01-02"},
	{"rules: []\nexceptions: [{modules: a.com, reason: X, expires: 2030-01-01, advisories: %s}]", "GO-1", "GO-2"},
}

func TestEveryKeyAndFieldAffectsTheDigest(t *testing.T) {
	t.Parallel()
	keys := slices.Concat(ruleKeys, exceptionKeys)
	var fields []string
	for field := range reflect.TypeFor[rule]().Fields() {
		// These describe the layout of the file, or follow from other fields.
		if !slices.Contains([]string{"line", "versionsText", "ranks", "goVersions", "exception"}, field.Name) {
			fields = append(fields, field.Name)
		}
	}
	untested := slices.Clone(fields)
	for _, c := range digestChanges {
		text := fmt.Sprintf(c.format, c.a)
		a, b := mustParse(t, text), mustParse(t, fmt.Sprintf(c.format, c.b))
		changed := slices.DeleteFunc(slices.Clone(fields), func(name string) bool {
			return fmt.Sprint(reflect.ValueOf(*a.rules[0]).FieldByName(name)) == fmt.Sprint(reflect.ValueOf(*b.rules[0]).FieldByName(name))
		})
		if len(changed) != 1 || a.Digest() == b.Digest() {
			t.Errorf("%q changes the fields %q and the digest from %s to %s, want one field and another digest", c, changed, a.Digest(), b.Digest())
		}
		untested = slices.DeleteFunc(untested, func(name string) bool { return slices.Contains(changed, name) })
		keys = slices.DeleteFunc(keys, func(key string) bool { return strings.Contains(text, " "+key+":") })
	}
	if len(keys)+len(untested) > 0 {
		t.Errorf("digestChanges lacks the keys %q and the fields %q", keys, untested)
	}
}

func TestEveryPropertyAffectsTheDigestAndTheIndex(t *testing.T) {
	t.Parallel()
	text := func(r *rule) string {
		var b strings.Builder
		r.writeDigest(&b)
		return b.String()
	}
	seen := map[string]bool{text(&rule{include: []string{"a.com"}}): true}
	for p := range numProperties {
		for _, e := range []effect{permit, restrict} {
			r := &rule{include: []string{"a.com"}}
			if r.effects[p] = e; p == licenses && e == restrict {
				r.licenses = []string{"MIT"}
			}
			if seen[text(r)] {
				t.Errorf("property %d with effect %d has the digest of another rule", p, e)
			}
			seen[text(r)] = true
			var rules Rules
			rules.index.add(r, 0)
			if got := rules.For("a.com").Empty(); got != (p == licenses) {
				t.Errorf("property %d with effect %d: Empty = %t", p, e, got)
			}
		}
	}
}
