package privacy_test

import (
	"testing"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/privacy"
)

func FuzzPatternsMatchAsInTheGoCommand(f *testing.F) {
	for _, patterns := range []string{"", ",", "/", "a.com", "a.com/", "a.com//", "a.co", "b.com,a.com/x", "*.com/x", "[", `a\.com`} {
		for _, path := range []string{"", "/", "a.com", "a.com/x", "a.com/xy", "a.com/x/y"} {
			f.Add(patterns, path)
		}
	}
	f.Fuzz(func(t *testing.T, patterns, path string) {
		if got, want := privacy.Patterns(patterns).Match(path), module.MatchPrefixPatterns(patterns, path); got != want {
			t.Errorf("%q matches %q: got %v, want %v", patterns, path, got, want)
		}
	})
}

func TestLearnedPatternsApplyUntilRemovedAndNeverBecomeOwn(t *testing.T) { //nolint:paralleltest // counts allocations
	m := privacy.New("own.example")
	changed := m.Changed()
	m.Learn("other.example,own.example")
	<-changed
	if !m.Contains("other.example/m") || !m.OnlyElsewhere("other.example/m") || m.OnlyElsewhere("own.example/m") || m.Own() != "own.example" {
		t.Errorf("after learning: own %q, learned %q", m.Own(), m.Learned())
	}
	if n := testing.AllocsPerRun(10, func() { m.Contains("public.example/m") }); n != 0 {
		t.Errorf("Contains allocates %v times", n)
	}
	m.Learn("")
	if m.Contains("other.example/m") || !m.Contains("own.example/m") {
		t.Errorf("after the removal: patterns %q", m.Patterns())
	}
}
