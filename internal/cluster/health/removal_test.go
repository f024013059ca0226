package health_test

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/health/healthtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func TestAdviceForADownNodeChangesIfItIsNotForgottenAutomatically(t *testing.T) {
	t.Parallel()
	type survivor = *ringmodv1.MemberStatus
	judge := func(change func(survivor)) (mayForget bool, cure string) {
		r := healthtest.Healthy()
		for _, m := range r.GetMembers() {
			if m.GetReport() != nil {
				m.Report.CannotRefetch, m.Report.CaughtUp = true, new(true)
			}
		}
		r.Members[1].Up, r.Members[1].Report, r.Members[1].Since = false, nil, durationpb.New(time.Minute)
		change(r.GetMembers()[0])
		return health.MayForget(r, ring.Member{ID: "eu-2", Region: "eu"}), reasonOf(r, "node-down").GetCure()
	}
	_, usual := judge(func(survivor) {})
	for name, c := range map[string]struct {
		change    func(survivor)
		mayForget bool
	}{
		"new cluster":         {func(m survivor) { m.Report.Uptime = durationpb.New(70 * time.Second) }, true},
		"behind, but online":  {func(m survivor) { m.Report.CaughtUp, m.Report.CannotRefetch = new(false), false }, true},
		"behind":              {func(m survivor) { m.Report.CaughtUp = new(false) }, false},
		"unresponsive":        {func(m survivor) { m.Report = nil }, false},
		"without the pattern": {func(m survivor) { m.Report.PrivateOnlyOn = []string{"eu-2"} }, false},
	} {
		if got, cure := judge(c.change); got != c.mayForget || (cure == usual) != c.mayForget {
			t.Errorf("%s: got %t with the advice %q, want %t", name, got, cure, c.mayForget)
		}
	}
}

func TestNoAdviceSuggestsForgettingTheLastNodeWithAPrivatePattern(t *testing.T) {
	t.Parallel()
	for code, down := range map[string]int{"node-down": 1, "copies-unreachable": 1, "region-down": 2} {
		r := healthtest.Healthy()
		for _, m := range r.GetMembers()[:down] {
			m.Up, m.Report = false, nil
		}
		if code == "copies-unreachable" {
			r.Regions[0].PartitionsUnavailable = 1
		}
		r.Members[2].Report.PrivateOnlyOn = []string{"eu-1"}
		if cure := reasonOf(r, code).GetCure(); !strings.Contains(cure, "--private") || strings.Contains(cure, "ringmod forget") {
			t.Errorf("%s advises %q", code, cure)
		}
	}
}
