package settingsadmin

import (
	"slices"
	"testing"

	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

type (
	request  = ringmodv1.ApplySettingsRequest
	revision = ringmodv1.SettingsRevision
	summary  = ringmodv1.SettingsSummary
)

// planOn returns the plan for req on a node that has the given revisions.
func planOn(t *testing.T, req *request, history ...*revision) *plan {
	t.Helper()
	p, err := basis{history: history}.plan(req)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestMemberConfirmsOnlyIfTheChangeIsInForce(t *testing.T) {
	t.Parallel()
	next := func(req *request, parent *revision) *revision { return planOn(t, req, parent).content }
	first := planOn(t, &request{Tokens: new("kept\nold\n")}).content
	p := planOn(t, &request{Tokens: new("kept\nnew\n")}, first)
	p.key = 9
	var (
		ours     = p.content
		twin     = next(&request{Tokens: new("kept\nnew\n")}, first)
		rival    = next(&request{Tokens: new("kept\n")}, first)
		rules    = next(&request{Rules: new("deny")}, first)
		extended = next(&request{Tokens: new("kept\nnew\nmore\n"), Rules: new("deny")}, ours)
		restored = next(&request{Tokens: new("kept\nnew\nold\n")}, ours)
		dropped  = next(&request{Tokens: new("kept\n")}, ours)
		opened   = next(&request{Tokens: new("")}, ours)
	)
	for name, tt := range map[string]struct {
		held    revisions.History
		unknown bool // the node has not heard of the last of them
		has     *summary
		want    string
	}{
		"nothing":                         {want: "UNSPECIFIED"},
		"the previous revision":           {held: revisions.History{first}, want: "UNSPECIFIED"},
		"only a concurrent revision":      {held: revisions.History{rival}, want: "UNSPECIFIED"},
		"the revision":                    {held: revisions.History{ours}, want: "CONFIRMED"},
		"the same change by another job":  {held: revisions.History{twin}, want: "CONFIRMED"},
		"own rules":                       {held: revisions.History{ours}, has: &summary{OwnRules: true}, want: "CONFIRMED"},
		"own tokens":                      {held: revisions.History{ours}, has: &summary{OwnTokens: true}, want: "OWN_FILE"},
		"intended own tokens":             {held: revisions.History{ours}, has: &summary{OwnTokens: true, Intended: true}, want: "INTENDED"},
		"an error":                        {held: revisions.History{ours}, has: &summary{Error: "disk full"}, want: "FAILED"},
		"concurrent tokens":               {held: revisions.History{rival, ours}, want: "CONFLICT"},
		"an unknown revision":             {held: revisions.History{ours, rules}, unknown: true, want: "CONFLICT"},
		"concurrent rules":                {held: revisions.History{rules, ours}, has: &summary{Merged: true}, want: "CONFIRMED"},
		"a successor with the change":     {held: revisions.History{extended}, want: "CONFIRMED"},
		"a successor with the old token":  {held: revisions.History{restored}, want: "CONFLICT"},
		"a successor without the new one": {held: revisions.History{dropped}, want: "CONFLICT"},
		"a successor without tokens":      {held: revisions.History{opened}, want: "CONFLICT"},
	} {
		has, known := tt.has, tt.held
		if has == nil {
			has = &summary{}
		}
		if tt.unknown {
			known = known[:len(known)-1]
		}
		has.Current, has.Keys = tt.held.IDs(), []uint64{p.key}
		if got := p.judge(slices.Concat(known, revisions.History{ours, first}), has); got.String() != "SETTINGS_RESULT_"+tt.want {
			t.Errorf("%s: got %v, want %s", name, got, tt.want)
		}
	}
	history := revisions.History{ours, first}
	if got := p.judge(history, &summary{Current: []uint64{ours.GetId()}}); got != unconfirmed {
		t.Errorf("without the key: got %v", got)
	}
	if got := p.judge(history, nil); got != unconfirmed {
		t.Errorf("without a summary: got %v", got)
	}
}

func TestExpectedRevisionProtectsOnlyTheSettingsThatTheCommandChanges(t *testing.T) {
	t.Parallel()
	first := planOn(t, &request{Tokens: new("a"), Rules: new("x"), IfRevision: new(uint64(0))}).content
	second := planOn(t, &request{Tokens: new("b")}, first).content
	rival := planOn(t, &request{Tokens: new("c")}, first).content
	for name, tt := range map[string]struct {
		history  revisions.History
		req      *request
		expected uint64
		accepted bool
	}{
		"current":                 {revisions.History{second, first}, &request{Tokens: new("c")}, 2, true},
		"overtaken":               {revisions.History{second, first}, &request{Tokens: new("a")}, 1, false},
		"overtaken in other file": {revisions.History{second, first}, &request{Rules: new("y")}, 1, true},
		"overtaken in one of two": {revisions.History{second, first}, &request{Tokens: new("a"), Rules: new("y")}, 1, false},
		"repeated":                {revisions.History{second, first}, &request{Tokens: new("b")}, 1, true},
		"future":                  {revisions.History{second, first}, &request{Tokens: new("c")}, 3, false},
		"no longer stored":        {revisions.History{second}, &request{Rules: new("y")}, 1, false},
		"no settings expected":    {revisions.History{second, first}, &request{Tokens: new("c")}, 0, false},
		"conflict":                {revisions.History{rival, second, first}, &request{Tokens: new("c")}, 2, false},
	} {
		tt.req.IfRevision = &tt.expected
		if _, err := (basis{history: tt.history}).plan(tt.req); (err == nil) != tt.accepted {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestOnlyTheFileInConflictMustBeAppliedAgain(t *testing.T) {
	t.Parallel()
	first := planOn(t, &request{Tokens: new("a"), Rules: new("x")}).content
	left, right := planOn(t, &request{Rules: new("y")}, first).content, planOn(t, &request{Rules: new("z")}, first).content
	if _, err := (basis{history: revisions.History{left, right}}).plan(&request{Tokens: new("b")}); err == nil {
		t.Error("rules that conflict were kept")
	}
	p := planOn(t, &request{Rules: new("y")}, left, right)
	if after := (revisions.History{p.content, left, right}); p.entry == nil || after.HasConflict() || p.content.GetTokens() != "a" {
		t.Errorf("got %v", p.content)
	}
}
