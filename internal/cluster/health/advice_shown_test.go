package health_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/health/healthtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestNoEffectClaimsThatRequestsSucceedWhileTheClusterIsFailing(t *testing.T) {
	t.Parallel()
	// This catches a claim that lacks its angle brackets.
	claim := regexp.MustCompile(`(?i)\b(no (request|build|download)s?|nothing)( has| have)? fail|(downloads|builds|requests|cluster) (still )?(work|continue|succeed)|nodes serve downloads`)
	ended, spare := healthtest.Healthy(), healthtest.Healthy()
	g := ended.GetMembers()[0].GetReport().GetGateways()[0]
	g.Failures, g.LastErrorAge = g.GetRequests(), durationpb.New(4*time.Minute)
	spare.Members[0].Report.Hosts = []*ringmodv1.HostReport{{Host: "spare.test", Upstream: true, State: ringmodv1.HostState_HOST_STATE_DOWN}}
	states := append(healthtest.States(), healthtest.State{Name: "errors have ended", Status: ended}, healthtest.State{Name: "one of two upstreams", Status: spare})
	for _, state := range states {
		for _, m := range state.Status.GetMembers() {
			if m.GetReport() != nil {
				m.Report.ChecksumDatabases = append(m.Report.ChecksumDatabases, &ringmodv1.ChecksumDatabase{Name: "forked.test", Trouble: "forked"})
			}
		}
		for _, h := range []*ringmodv1.Health{health.Judge(state.Status, healthtest.Now), health.JudgePublic(state.Status, healthtest.Now)} {
			if h.GetVerdict() != ringmodv1.HealthVerdict_HEALTH_VERDICT_FAILING {
				t.Errorf("%s: got %v, want failing", state.Name, h.GetVerdict())
			}
			for _, r := range h.GetReasons() {
				if r.GetEffect() == "" || claim.MatchString(r.GetText()+" "+r.GetEffect()+" "+r.GetCure()) {
					t.Errorf("%s: got %v", state.Name, r)
				}
			}
		}
	}
}

func TestLossOfTheOnlyRegionIsNotShownButStaysInTheResponse(t *testing.T) {
	t.Parallel()
	one, two := healthtest.Healthy(), healthtest.Healthy()
	one.Members, one.Regions = one.GetMembers()[:2], one.GetRegions()[:1]
	for _, m := range one.GetMembers() {
		m.Report.Gateways = nil
	}
	for want, r := range []*ringmodv1.StatusResponse{one, two} {
		h := health.Judge(r, healthtest.Now)
		if got := health.AdviceToShow(r, h); len(got) != want || len(h.GetAdvice()) != 1 {
			t.Errorf("%d regions: got %q of %q", len(r.GetRegions()), got, h.GetAdvice())
		}
	}
}

func TestSecurityAdviceIsShownWithAndWithoutAProblem(t *testing.T) {
	t.Parallel()
	r := healthtest.Healthy()
	r.Members, r.Regions = r.GetMembers()[:1], r.GetRegions()[:1]
	report := r.GetMembers()[0].GetReport()
	report.Settings = &ringmodv1.SettingsSummary{Number: 1, HasRules: true}
	report.Gateways = []*ringmodv1.GatewayReport{{Id: "eu-1", Region: "eu", Nodes: 1, Settings: report.GetSettings()}}
	want := health.RulesNotes(r, true)
	for _, readOnly := range []bool{false, true} {
		report.DiskReadOnly = readOnly
		h := health.Judge(r, healthtest.Now)
		if isOK := h.GetVerdict() == ringmodv1.HealthVerdict_HEALTH_VERDICT_OK; isOK == readOnly {
			t.Fatalf("read-only disk: %v, got %v", readOnly, h)
		}
		if got := health.AdviceToShow(r, h); len(got) == 0 || !slices.Equal(got, want) {
			t.Errorf("%v: got %q, want %q", h.GetVerdict(), got, want)
		}
	}
}

func TestAdviceNamesAMissingGatewayUntilAnyNodeKnowsThatItWasForgotten(t *testing.T) {
	t.Parallel()
	r := healthtest.Healthy()
	isNamed := func() bool {
		h := health.Judge(r, healthtest.Now)
		if h.GetVerdict() != ringmodv1.HealthVerdict_HEALTH_VERDICT_OK {
			t.Fatalf("got %v, want ok", h)
		}
		return slices.ContainsFunc(health.AdviceToShow(r, h), func(advice string) bool { return strings.Contains(advice, "gw-lost") })
	}
	r.GetMembers()[0].Report.MissingGateways = []*ringmodv1.GatewayRun{{BootId: 7, Id: "gw-lost"}}
	if !isNamed() {
		t.Error("the missing gateway is not named")
	}
	r.GetMembers()[1].Report.MissingGateways = []*ringmodv1.GatewayRun{{BootId: 7, Id: "gw-lost", Forgotten: true}}
	if isNamed() {
		t.Error("the forgotten gateway is named")
	}
}
