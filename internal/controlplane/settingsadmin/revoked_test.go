package settingsadmin

import (
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/controlplane/revisions"
)

var (
	keptLine   = "kept sha256:" + strings.Repeat("1", 64) + " *\n"
	leakedLine = "leaked sha256:" + strings.Repeat("2", 64) + " *\n"
)

func TestRevokedTokenReturnsOnlyWithForce(t *testing.T) {
	t.Parallel()
	both := new(keptLine + leakedLine)
	second := planOn(t, &request{Tokens: &keptLine}, planOn(t, &request{Tokens: both}).content).content
	third := planOn(t, &request{Rules: new("x")}, second).content
	for _, req := range []*request{{Tokens: both}, {Tokens: both, DryRun: true}, {Tokens: both, IfRevision: new(uint64(3))}} {
		if _, err := (basis{history: revisions.History{third}}).plan(req); err == nil || !strings.Contains(err.Error(), "leaked") {
			t.Errorf("%v: got %v", req, err)
		}
	}
	forced := planOn(t, &request{Tokens: both, Force: true}, third).content
	planOn(t, &request{Tokens: new(leakedLine + keptLine)}, forced)
}

func TestOnlyATokenFileOrAConfirmationEndsARestore(t *testing.T) {
	t.Parallel()
	saved := planOn(t, &request{Tokens: &keptLine, Rules: new("x"), Urls: new("https://a.test")}).content
	restored := revisions.History{saved}.WithRestored([]uint64{saved.GetId()})
	lost := revisions.History{{Id: 7, Number: 2}}
	for name, tt := range map[string]struct {
		req      *request
		lost     revisions.History
		accepted bool
		listed   int
	}{
		"rules":                    {req: &request{Rules: new("x")}},
		"URLs":                     {req: &request{Urls: new("https://b.test")}},
		"signing key":              {req: &request{NewSigningKey: true}},
		"the same files":           {req: &request{Tokens: &keptLine, Rules: new("x")}, accepted: true},
		"confirmation":             {req: &request{ConfirmRestored: true}, accepted: true, listed: 1},
		"behind a gateway":         {req: &request{ConfirmRestored: true}, lost: lost},
		"behind a gateway, forced": {req: &request{ConfirmRestored: true, Force: true}, lost: lost, accepted: true, listed: 1},
	} {
		p, err := basis{history: restored, lost: tt.lost}.plan(tt.req)
		if (err == nil) != tt.accepted {
			t.Errorf("%s: got %v", name, err)
		}
		if err != nil {
			continue
		}
		ended := !append(revisions.History{p.content}, restored...).IsRestored()
		if !ended || p.entry == nil || !revisions.SameContent(p.content, saved) || len(p.confirmed) != tt.listed || strings.Contains(strings.Join(p.confirmed, "\n")+"\n", keptLine) {
			t.Errorf("%s: got %v, listing %q", name, p.content, p.confirmed)
		}
	}
	if p := planOn(t, &request{ConfirmRestored: true}, saved); p.entry != nil {
		t.Errorf("without a restore: got %v", p.entry)
	}
}
