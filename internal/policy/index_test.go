package policy

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/config/patterns"
)

type naiveRule struct {
	include, exclude, below string
	deny, dryRun            bool
}

func (r naiveRule) String() string {
	text := fmt.Sprintf("dry-run: %t, modules: %q", r.dryRun, strings.TrimSuffix(r.include+",!"+r.exclude, ",!"))
	if r.below != "" {
		text += ", versions: <" + r.below
	}
	if r.deny {
		return text + ", deny: X"
	}
	return text + ", allow: true"
}

// naiveDenial returns the line of the enforced rule that denies a version, or 0.
func naiveDenial(rules []naiveRule, path, version string) int {
	withAliases := func(list string) bool { return !patterns.Set{Include: "*", Exclude: list}.Match(path) }
	for i, r := range rules {
		switch {
		case r.dryRun, withAliases(r.exclude), r.below != "" && semver.Compare(version, r.below) >= 0:
		case r.deny && withAliases(r.include):
			return i + 2
		case !r.deny && module.MatchPrefixPatterns(r.include, path):
			return 0
		}
	}
	return 0
}

func TestIndexAgreesWithNaiveEvaluator(t *testing.T) {
	t.Parallel()
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		pick := func(words string) string { list := strings.Split(words, " "); return list[rng.IntN(len(list))] }
		join := func(hosts, elements string) string {
			parts := []string{pick(hosts)}
			for range rng.IntN(3) {
				parts = append(parts, pick(elements))
			}
			return strings.Join(parts, "/")
		}
		pattern := func() string {
			return join("a.com a.com b.a.com b.org *.com *.a.com a.* [ab].org ?.com *", `x X xy y x* *y * ? [x-y] [^x]y \x`)
		}
		var rules []naiveRule
		var texts []string
		var parsed *Rules
		for range 12 {
			r := naiveRule{include: pattern() + "," + pattern(), below: pick("  v1.0.0 v1.2.0"), deny: rng.IntN(2) == 0, dryRun: rng.IntN(5) == 0}
			if rng.IntN(3) == 0 {
				r.exclude = pattern()
			}
			if next, err := Parse([]byte(file(append(texts, r.String())...))); err == nil {
				rules, texts, parsed = append(rules, r), append(texts, r.String()), next
			}
		}
		if parsed == nil {
			t.Fatalf("seed %d: every rule was refused", seed)
		}
		for range 100 {
			path, version := join("a.com b.a.com b.org c.net", "x X x.git X.git xy Xy y yy z"), pick("v0.1.0 v1.0.0 v1.3.0")
			d := parsed.For(path).Decide(version, Facts{})
			if want := naiveDenial(rules, path, version); d.Denied != (want > 0) || d.Denied && d.Line != want {
				t.Fatalf("seed %d: %s@%s: got %+v, want line %d of\n%s", seed, path, version, d, want, file(texts...))
			}
		}
	}
}

func manyRules(n int) string {
	forms := []string{"github.com/org%d/repo", "github.com/team%d-*", "*.host%d.example.com", "example.com/lib%d"}
	var rules []string
	for i := range n - 1 {
		rules = append(rules, fmt.Sprintf(`modules: "`+forms[i%len(forms)]+`", versions: <v1.4.0, deny: X`, i))
	}
	return file(append(rules, `modules: "*", min-age: 7d, vulnerable: deny`)...)
}

func BenchmarkDecide(b *testing.B) {
	for _, n := range []int{1, 1000} {
		b.Run(fmt.Sprintf("rules=%d", n), func(b *testing.B) {
			r, f := mustParse(b, manyRules(n)), Facts{Now: now, Age: Age{Since: days(-30)}}
			b.ReportAllocs()
			for b.Loop() {
				r.For("github.com/org500/repo").Decide("v1.5.0", f)
			}
		})
	}
}

func BenchmarkParse(b *testing.B) {
	text := manyRules(1000)
	for b.Loop() {
		mustParse(b, text)
	}
}

func BenchmarkListOf5000VersionsWith2000Rules(b *testing.B) {
	var rules []string
	for i := range 2000 {
		rules = append(rules, fmt.Sprintf("modules: a.com/m, versions: v1.%d.0, deny: X", 2*i))
	}
	r := mustParse(b, file(rules...))
	for b.Loop() {
		m := r.For("a.com/m")
		for i := range 5000 {
			version := fmt.Sprintf("v1.%d.0", i)
			m.NeedsAge(version, Facts{})
			m.Decide(version, Facts{})
		}
	}
}
