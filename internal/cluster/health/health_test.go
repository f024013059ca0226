package health_test

import (
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/health/healthtest"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Each example state includes the consequences of its problem, which must not be reported
// separately.
func TestEachProblemYieldsExactlyOneReason(t *testing.T) {
	t.Parallel()
	var seen []string
	for _, state := range healthtest.States() {
		h := health.Judge(state.Status, healthtest.Now)
		var codes []string
		for _, r := range h.GetReasons() {
			codes = append(codes, r.GetCode())
		}
		if seen = append(seen, codes...); strings.Join(codes, " ") != state.Name || h.GetVerdict() == ringmodv1.HealthVerdict_HEALTH_VERDICT_OK {
			t.Errorf("%s: got %q, %v", state.Name, codes, h.GetVerdict())
		}
	}
	codes := health.Codes()
	for i, code := range codes {
		if i >= len(seen) || seen[i] != code {
			t.Fatalf("%s needs an example in healthtest/problems.go, at the same position as in reasons.go", code)
		}
	}
	if extra := seen[len(codes):]; len(extra) > 0 {
		t.Errorf("healthtest/problems.go has surplus examples: %q", extra)
	}
}

// The cases are two regions, a single node, members on an older release whose reports lack most
// fields, a disk shared with other files, and a short-lived certificate.
func TestHealthyClustersReportNoProblems(t *testing.T) {
	t.Parallel()
	alone, old, shared, shortLived := healthtest.Healthy(), healthtest.Healthy(), healthtest.Healthy(), healthtest.Healthy()
	alone.Members, alone.Regions = alone.GetMembers()[:1], alone.GetRegions()[:1]
	alone.Members[0].Report.Gateways = nil
	for _, m := range old.GetMembers() {
		m.Report = &ringmodv1.MemberReport{ViewDigest: m.GetReport().GetViewDigest(), ViewSeq: 42, DiskLimit: 5 << 30, DiskUsed: 5 << 30}
	}
	shared.Members[0].Report.DiskLimit = shared.GetMembers()[0].GetReport().GetDiskConfigured() / 3
	shortLived.Members[0].Report.Certificates = []*ringmodv1.CertificateStatus{{ // valid for one day, as with automatic renewal
		Use: "member", NotBefore: timestamppb.New(healthtest.Now.Add(-18 * time.Hour)), NotAfter: timestamppb.New(healthtest.Now.Add(6 * time.Hour)),
	}}
	for name, r := range map[string]*ringmodv1.StatusResponse{"two regions": healthtest.Healthy(), "single node": alone, "older members": old, "shared disk": shared, "short-lived certificate": shortLived} {
		if h := health.Judge(r, healthtest.Now); h.GetVerdict() != ringmodv1.HealthVerdict_HEALTH_VERDICT_OK || len(h.GetReasons()) > 0 {
			t.Errorf("%s: got %v", name, h)
		}
	}
}

func TestArchiveFailureIsShownImmediatelyButDegradesHealthOnlyLater(t *testing.T) {
	t.Parallel()
	for failing, want := range map[time.Duration]string{
		time.Second:     "HEALTH_VERDICT_OK archive-down",
		2 * time.Minute: "HEALTH_VERDICT_DEGRADED archive-down",
	} {
		r := healthtest.Healthy()
		for _, m := range r.Members {
			if m.Report != nil {
				m.Report.Archive = &ringmodv1.ArchiveReport{}
			}
		}
		r.Members[0].Report.Archive = &ringmodv1.ArchiveReport{Trouble: "bucket modules at https://s3.example.com: Access Denied (403 AccessDenied)", TroubleAge: durationpb.New(failing)}
		summary := func(h *ringmodv1.Health) string {
			text := h.GetVerdict().String()
			for _, reason := range h.GetReasons() {
				text += " " + reason.GetCode()
			}
			return text
		}
		h := health.Judge(r, healthtest.Now)
		if got := summary(h); got != want || !strings.Contains(h.GetReasons()[0].GetText(), "403 AccessDenied") {
			t.Errorf("after %v: got %v, want %s", failing, h, want)
		}
		if got := summary(health.JudgePublic(r, healthtest.Now)); strings.HasPrefix(want, "HEALTH_VERDICT_OK") && got != "HEALTH_VERDICT_OK" {
			t.Errorf("after %v: public health is %s", failing, got)
		}
		r.Members[0].Report.Archive.Lag = durationpb.New(3 * time.Hour)
		if got := summary(health.Judge(r, healthtest.Now)); !strings.HasPrefix(got, "HEALTH_VERDICT_DEGRADED") {
			t.Errorf("after %v, and 3 hours late: got %s", failing, got)
		}
	}
}

func TestGatewayErrorsStayVisibleButStopAffectingHealthAfterAMinute(t *testing.T) {
	t.Parallel()
	for ago, want := range map[time.Duration]ringmodv1.HealthVerdict{
		10 * time.Second: ringmodv1.HealthVerdict_HEALTH_VERDICT_FAILING, time.Minute: ringmodv1.HealthVerdict_HEALTH_VERDICT_OK,
	} {
		r := healthtest.Healthy()
		g := r.GetMembers()[0].GetReport().GetGateways()[0]
		g.Requests, g.Failures, g.LastError, g.LastErrorAge = 100, 10, "too many open files", durationpb.New(ago)
		if h := health.Judge(r, healthtest.Now); h.GetVerdict() != want || len(h.GetReasons()) != 1 || !strings.Contains(h.GetReasons()[0].GetText(), "too many open files") {
			t.Errorf("%v after the last error: got %v, want %v", ago, h, want)
		}
	}
}

func TestPublicHealthOmitsNamesAddressesAndErrors(t *testing.T) {
	t.Parallel()
	for _, state := range healthtest.States() {
		for _, r := range health.JudgePublic(state.Status, healthtest.Now).GetReasons() {
			text := strings.Join([]string{r.GetSubject(), r.GetText(), r.GetEffect(), r.GetCure()}, " ")
			for _, secret := range []string{"eu-", "us-", "gw-", "example.com", "/", "refused:", "forget ", "{", "["} {
				if strings.Contains(text, secret) {
					t.Errorf("%s has %q: %s", state.Name, secret, text)
				}
			}
		}
	}
}

func TestPublicHealthOmitsTheNodeThatBlocksADrain(t *testing.T) {
	t.Parallel()
	status := healthtest.Healthy()
	for _, m := range status.GetMembers() {
		if m.GetMember().GetId() == "eu-1" {
			m.Member.State, m.Report.DrainWaiting = ringmodv1.MemberState_MEMBER_STATE_LEAVING, "eu-2 is read-only"
		}
	}
	if got := health.Judge(status, healthtest.Now).String(); !strings.Contains(got, "eu-2") {
		t.Errorf("operators see %s, want the node eu-2", got)
	}
	if got := health.JudgePublic(status, healthtest.Now).String(); strings.Contains(got, "eu-2") {
		t.Errorf("anonymous readers see %s", got)
	}
}

func TestHealthGaugeIsSetOnlyForTheCurrentProblem(t *testing.T) {
	t.Parallel()
	state := healthtest.States()[3]
	for _, m := range state.Status.GetMembers() { // Metric uses the real clock, so drop the time-dependent fields
		if m.GetReport() != nil {
			m.Report.Certificates, m.Report.Clock, m.Report.Gateways = nil, nil, nil
		}
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(health.Metric(func() *ringmodv1.Health { return health.JudgePublic(state.Status, time.Now()) }))
	families, err := registry.Gather()
	if err != nil || len(families) != 2 || families[0].GetName() != "ringmod_health" || len(families[1].GetMetric()) != 1 {
		t.Fatalf("got %v, %v", families, err)
	}
	all := map[string]float64{}
	for _, m := range families[0].GetMetric() {
		all[m.GetLabel()[0].GetValue()] = m.GetGauge().GetValue()
	}
	for _, code := range health.Codes() {
		if value, ok := all[code]; !ok || (value == 1) != (code == state.Name) {
			t.Errorf("%s: got %v, %v", code, value, ok)
		}
	}
}

// A gateway may restart on another port, so a new address does not normally mean a second gateway.
// Only gateways that use --view-from can share an ID, so only they are told apart by address.
func TestReportsWithTheSameIDAreMergedOnlyForGossipingGateways(t *testing.T) {
	t.Parallel()
	report := func(port string, age time.Duration, follows bool) *ringmodv1.GatewayReport {
		return &ringmodv1.GatewayReport{Id: "g1", Host: "a", Address: "127.0.0.1:" + port, Age: durationpb.New(age), Follows: follows}
	}
	for follows, want := range map[bool]string{false: "g1", true: "g1@a(127.0.0.1:1) g1@a(127.0.0.1:2)"} {
		reports := []*ringmodv1.GatewayReport{report("1", time.Minute, follows), report("2", time.Second, follows)}
		var ids []string
		for _, g := range presence.Gateways(&ringmodv1.StatusResponse{Members: []*ringmodv1.MemberStatus{{Report: &ringmodv1.MemberReport{Gateways: reports}}}}) {
			if ids = append(ids, g.GetId()); !follows && g.GetAddress() != "127.0.0.1:2" {
				t.Errorf("got the report of %s, want the newest", g.GetAddress())
			}
		}
		if got := strings.Join(ids, " "); got != want {
			t.Errorf("follows %v: got %s, want %s", follows, got, want)
		}
	}
}

func TestFetchModesDifferOnlyIfTheNodesAnnounceDifferentOnes(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		first   ring.Member
		differs bool
	}{
		"same":          {ring.Member{}.WithFetch(ring.FetchNearest), false},
		"older release": {ring.Member{}, false},
		"shared":        {ring.Member{}.WithFetch(ring.FetchShared), true},
		"local":         {ring.Member{}.WithFetch(ring.FetchLocal), true},
	} {
		r := healthtest.Healthy()
		for _, m := range r.GetMembers() {
			m.Member.Features = ring.Member{}.WithFetch(ring.FetchNearest).Features
		}
		r.Members[0].Member.Features = tt.first.Features
		reasons := health.Judge(r, healthtest.Now).GetReasons()
		if got := len(reasons) == 1 && reasons[0].GetCode() == "fetch-differs"; got != tt.differs || len(reasons) > 1 {
			t.Errorf("%s: got %v, want fetch-differs: %t", name, reasons, tt.differs)
		}
	}
}

func TestSingleNodeRegionWithFetchRemoteIsHealthyWithoutUpstream(t *testing.T) {
	t.Parallel()
	r := healthtest.Healthy()
	office := proto.CloneOf(r.GetMembers()[0])
	office.Member.Id, office.Member.Region, office.Member.Features = "office-1", "office", ring.Member{}.WithFetch(ring.FetchRemote).Features
	office.Report.Routes = []*ringmodv1.UpstreamRoute{{Source: "public", State: ringmodv1.RouteState_ROUTE_STATE_FAILING}}
	office.Report.Hosts[0].State = ringmodv1.HostState_HOST_STATE_DOWN
	r.Members[0].Report.Routes = []*ringmodv1.UpstreamRoute{{Source: "public", State: ringmodv1.RouteState_ROUTE_STATE_OK}}
	r.Members, r.Regions = append(r.Members, office), append(r.Regions, &ringmodv1.RegionStatus{Region: "office", Nodes: 1, NodesUp: 1})
	if reasons := health.Judge(r, healthtest.Now).GetReasons(); len(reasons) > 0 {
		t.Errorf("got %v, want no reason", reasons)
	}
}
