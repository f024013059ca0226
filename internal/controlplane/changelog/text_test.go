package changelog

import (
	"strings"
	"testing"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestSummaryOfARuleNamesWhoLastAddedThatRule(t *testing.T) {
	t.Parallel()
	by := func(name, action, rule string) *change {
		return &change{Kind: Settings, Actor: &ringmodv1.Actor{Name: name}, Items: []*item{{Action: action, Type: "rule", Name: rule}}}
	}
	changes := []*change{by("remover", "removed", "a.test v1.0.0"), by("second", "added", "a.test v1.1.0"), by("first", "added", "b.test,a.test v1.0.0")}
	for rule, want := range map[string]string{"a.test v1.0.0": "first", "a.test v1.1.0": "second", "c.test": ""} {
		if got := SummarizeRule(changes, rule); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: got %q, want the name %q", rule, got, want)
		}
	}
}
