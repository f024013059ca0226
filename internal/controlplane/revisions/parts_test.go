package revisions

import (
	"math/rand/v2"
	"testing"

	"google.golang.org/protobuf/proto"
)

func change(p Part, value string, parents ...*revision) *revision {
	r := History(nil).with(parents, historyLength).Next(nil)
	p.Set(r, value)
	return r
}

// withoutOrigins returns r as release 0.7.0 would have stored it.
func withoutOrigins(r *revision) *revision {
	r = proto.CloneOf(r)
	r.Origins = nil
	return r
}

func TestPartThatOneSideDidNotChangeIsNoConflict(t *testing.T) {
	t.Parallel()
	const before, after, other = "rules: []", "rules: [] # after", "rules: [] # other"
	a, ab, ac := tokens(t, "a"), tokens(t, "a", "b"), tokens(t, "a", "c")
	base := change(Rules, before, change(Tokens, ab))
	newTokens, newRules := change(Tokens, ac, base), change(Rules, after, base)
	manyTokens := newTokens
	for range maxReplaced + 1 {
		manyTokens = change(Tokens, ac, manyTokens)
	}
	oldBase := withoutOrigins(base)
	for name, tt := range map[string]struct {
		heads         History
		tokens, rules string
		conflict      bool
	}{
		"one part each":              {History{newTokens, newRules}, ac, after, false},
		"first revisions":            {History{change(Tokens, ab), change(Rules, after)}, ab, after, false},
		"a removal":                  {History{newTokens, change(Rules, "", base)}, ac, "", false},
		"a longer side":              {History{change(URLs, "https://a.test", change(Tokens, a, newTokens)), newRules}, a, after, false},
		"a long-unchanged part":      {History{change(Rules, after, manyTokens), change(Tokens, a, manyTokens)}, a, after, false},
		"a reverted change":          {History{change(Tokens, ab, newTokens), change(Tokens, ac, base)}, a, before, true},
		"both parts on one side":     {History{change(Rules, other, newTokens), change(Tokens, ab+tokens(t, "d"), base)}, a, other, true},
		"three sides":                {History{newTokens, newRules, change(URLs, "https://a.test", base)}, ac, after, false},
		"after a merge":              {History{change(Tokens, a, newTokens, newRules), change(Rules, other, newRules)}, a, other, false},
		"after an older revision":    {History{change(Tokens, ac, oldBase), change(Rules, after, oldBase)}, ac, after, false},
		"beside an older revision":   {History{newTokens, withoutOrigins(newRules)}, a, after, true},
		"unrelated, as after a loss": {History{base, change(Tokens, ac)}, a, before, true},
	} {
		for seed := range uint64(4) {
			s := newStore(seed%2 == 0)
			for _, i := range rand.New(rand.NewPCG(seed, 0)).Perm(len(tt.heads)) {
				s.Merge(t.Context(), update(tt.heads[i]))
			}
			got, merged := s.History().Effective(), s.Summary().GetMerged()
			if s.Snapshot().Tokens != tt.tokens || got.GetRules() != tt.rules || s.History().HasConflict() != tt.conflict || merged == tt.conflict {
				t.Errorf("%s, seed %d: got %v, merged: %t", name, seed, got, merged)
			}
		}
	}
}
