package health_test

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/health/healthtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestDifferingOrInvalidGatewayRulesAreReported(t *testing.T) {
	t.Parallel()
	rules := func(digest string, unchanged time.Duration) *ringmodv1.RulesStatus {
		return &ringmodv1.RulesStatus{Digest: digest, UnchangedFor: durationpb.New(unchanged)}
	}
	a, none := rules("aaaa", time.Hour), rules("", time.Hour)
	for name, tt := range map[string]struct {
		eu, us *ringmodv1.RulesStatus
		want   string
	}{
		"equal":                    {a, a, "OK"},
		"no rules and old release": {none, nil, "OK"},
		"different":                {a, rules("bbbb", time.Hour), "DEGRADED rules-differ gw-us"},
		"none":                     {none, a, "DEGRADED rules-differ gw-eu"},
		"old release":              {nil, a, "DEGRADED rules-differ gw-eu"},
		"rollout":                  {a, rules("bbbb", 5*time.Second), "OK rules-differ gw-us"},
		"failed reload":            {a, &ringmodv1.RulesStatus{Digest: "bbbb", Error: "secret.example"}, "DEGRADED rules-invalid gw-us"},
	} {
		r := healthtest.Healthy()
		for _, m := range r.GetMembers() {
			m.Report.Gateways[0].Rules, m.Report.Gateways[1].Rules = tt.eu, tt.us
		}
		h := health.Judge(r, healthtest.Now)
		got := []string{strings.TrimPrefix(h.GetVerdict().String(), "HEALTH_VERDICT_")}
		for _, reason := range h.GetReasons() {
			got = append(got, reason.GetCode(), reason.GetSubject())
		}
		if strings.Join(got, " ") != tt.want {
			t.Errorf("%s: got %q, want %s", name, got, tt.want)
		}
		if public := health.JudgePublic(r, healthtest.Now).String(); strings.Contains(public, "secret") || strings.Contains(public, "aaaa") {
			t.Errorf("%s: the public text describes the rules: %s", name, public)
		}
	}
}
