package revisions

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// applied is like after, but gives the revision a list of revoked tokens, which those of release 0.9.0 lack.
func applied(tokens string, parents ...*revision) *revision {
	r := after(tokens, parents...)
	History(parents).SetRevoked(r)
	return r
}

func TestOnlyTokensThatAnOperatorHasRemovedAreRevoked(t *testing.T) {
	t.Parallel()
	first := applied(tokens(t, "a", "b", "c"))
	withoutB, withoutC := applied(tokens(t, "a", "c"), first), applied(tokens(t, "a", "b", "d"), first)
	edited := applied(strings.NewReplacer("a sha256", "x sha256", "*", "a.test").Replace(first.GetTokens()), first)
	forced, rules := applied(first.GetTokens(), withoutB), change(Rules, "rules: []", withoutB)
	History{withoutB}.SetRevoked(rules)
	late := withoutB
	for range 2 * historyLength {
		late = applied(late.GetTokens(), late)
	}
	oldFirst := after(first.GetTokens())
	oldSecond := after(tokens(t, "a"), withoutB)
	for name, tt := range map[string]struct {
		history History
		want    string
	}{
		"no removal":                   {History{first}, ""},
		"removed":                      {History{withoutB}, "b"},
		"removed long ago":             {History{late}, "b"},
		"other names and patterns":     {History{edited, first}, ""},
		"file removed":                 {History{applied("", withoutB)}, "a b c"},
		"conflict":                     {History{withoutB, withoutC}, "b c"},
		"conflict resolved":            {History{applied(tokens(t, "a"), withoutB, withoutC)}, "b c"},
		"conflict of patterns":         {History{applied(tokens(t, "a", "c"), withoutB, edited)}, "b"},
		"forced":                       {History{forced, withoutB}, ""},
		"forced while rules changed":   {History{forced, rules}, ""},
		"removed by an older release":  {History{after(tokens(t, "a"), oldFirst), oldFirst}, "b c"},
		"followed by an older release": {History{after(tokens(t, "a"), oldSecond), oldSecond, withoutB}, "b c"},
	} {
		h := History{}.with(tt.history, historyLength)
		if got := strings.Join(h.SetRevoked(after(tokens(t, "a", "b", "c", "d"), h...)), " "); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

func TestFullListDropsTheEarliestRevocations(t *testing.T) {
	t.Parallel()
	first := applied(tokens(t, "a", "b", "c"))
	for i := range maxRevoked {
		first.Revoked.Hashes = append(first.Revoked.Hashes, uint64(i))
	}
	merged := applied(tokens(t, "a"), applied(tokens(t, "a", "b"), first), applied(tokens(t, "a", "c"), first))
	hashes := merged.GetRevoked().GetHashes()
	if revived := (History{merged}).SetRevoked(after(first.GetTokens(), merged)); len(revived) != 2 || len(hashes) != maxRevoked || !slices.Contains(hashes, 0) {
		t.Errorf("got %q and %d hashes", revived, len(hashes))
	}
}

func TestRestoredTokensAreNeverConfirmedByANode(t *testing.T) {
	t.Parallel()
	saved := after(tokens(t, "a"))
	for _, tt := range []struct {
		own       *ringmodv1.SettingsSummary
		has       *revision
		confirmed bool
	}{
		{own: &ringmodv1.SettingsSummary{Expires: true}},
		{own: &ringmodv1.SettingsSummary{}}, // an edge
		{own: &ringmodv1.SettingsSummary{Expires: true}, has: saved},
		{own: &ringmodv1.SettingsSummary{Expires: true}, has: after(tokens(t, "b"), saved), confirmed: true},
		{own: &ringmodv1.SettingsSummary{Expires: true, OwnTokens: true}, confirmed: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			name, node, gateway := fmt.Sprint(tt), open(t.Context(), t.TempDir(), true), newGateway(tt.own)
			if tt.has != nil {
				gateway.Merge(t.Context(), update(tt.has))
			}
			node.Restore(t.Context(), saved)
			respond(t.Context(), gateway, 0, node.Offer(gateway.History().IDs(), true))
			if err := gateway.AwaitConfirmed(t.Context()); (err == nil) != tt.confirmed || gateway.IsConfirmed(time.Now()) != tt.confirmed {
				t.Errorf("%s: got %v", name, err)
			}
			if err := gateway.Await(t.Context()); err != nil {
				t.Errorf("%s: public modules get %v", name, err)
			}
			respond(t.Context(), gateway, 0, update(after(saved.GetTokens(), node.History()...)))
			if err := gateway.AwaitConfirmed(t.Context()); err != nil {
				t.Errorf("%s: after the same file was applied: %v", name, err)
			}
		})
	}
}
