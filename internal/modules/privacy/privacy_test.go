package privacy_test

import (
	"context"
	"errors"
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

func TestOwnPatternDoesNotCountAsANodesPattern(t *testing.T) {
	t.Parallel()
	m := privacy.New("own.example,both.example")
	m.Learn("node.example,both.example")
	type result struct{ contains, onNodes, onlyElsewhere bool }
	for path, want := range map[string]result{
		"public.example/m": {},
		"own.example/m":    {contains: true},
		"both.example/m":   {contains: true, onNodes: true},
		"node.example/m":   {contains: true, onNodes: true, onlyElsewhere: true},
	} {
		if got := (result{m.Contains(path), m.OnNodes(path), m.OnlyElsewhere(path)}); got != want {
			t.Errorf("%s: got %+v, want %+v", path, got, want)
		}
		if got := m.Patterns().Match(path); got != want.contains {
			t.Errorf("%q matches %s: got %v", m.Patterns(), path, got)
		}
	}
}

func TestNilModulesAreEmpty(t *testing.T) {
	t.Parallel()
	var m *privacy.Modules
	if m.Contains("a.example") || m.OnlyElsewhere("a.example") || m.Patterns() != "" {
		t.Error("a module is private")
	}
}

func TestDigestDependsOnlyOnTheSetOfPatterns(t *testing.T) {
	t.Parallel()
	digest := func(own string) uint64 { return privacy.New(own).OwnDigest() }
	if digest("") != 0 || digest("none") != 0 {
		t.Error("the digest of no patterns is not 0")
	}
	for own, want := range map[string]bool{"b.example/,,a.example,a.example": true, "a.example": false, "a.example,c.example": false} {
		if got := digest(own) == digest("a.example,b.example"); got != want {
			t.Errorf("%q has the same digest: got %v, want %v", own, got, want)
		}
	}
}

func TestNodeCheckAcceptsEveryNodeOnlyIfItIsNil(t *testing.T) {
	t.Parallel()
	var check privacy.NodeCheck
	if err := check.Run(t.Context(), "n1", "a.example"); err != nil {
		t.Error(err)
	}
	check = func(_ context.Context, node, path string) error {
		if node == "n1" && path == "a.example" {
			return privacy.ErrOtherNode
		}
		return nil
	}
	if err := check.Run(t.Context(), "n1", "a.example"); !errors.Is(err, privacy.ErrOtherNode) {
		t.Errorf("got %v, want the check's error", err)
	}
}
