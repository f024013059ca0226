package health_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/health/healthtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// reasonOf returns the reason with this code, or nil.
func reasonOf(r *ringmodv1.StatusResponse, code string) *ringmodv1.HealthReason {
	for _, reason := range health.Judge(r, healthtest.Now).GetReasons() {
		if reason.GetCode() == code {
			return reason
		}
	}
	return nil
}

func TestAdviceForALostRegionListsTheNodesToForget(t *testing.T) {
	t.Parallel()
	r := healthtest.Healthy()
	for _, m := range r.GetMembers()[2:] {
		m.Up, m.Report = false, nil
	}
	cure := reasonOf(r, "region-down").GetCure()
	for _, want := range []string{"ringmod forget", "us-1", "us-2"} {
		if !strings.Contains(cure, want) {
			t.Errorf("%q lacks %q", cure, want)
		}
	}
}

func TestRegionDrainedToOneNodeIsNotReportedAsMisnamed(t *testing.T) {
	t.Parallel()
	r := healthtest.Healthy()
	r.Members[3].Member.State = ringmodv1.MemberState_MEMBER_STATE_LEFT
	if got := reasonOf(r, "region-of-one"); got == nil || strings.Contains(got.String(), "--region") {
		t.Errorf("after a drain: got %v, want no advice about --region", got)
	}
	r.Members[2].Member.State = ringmodv1.MemberState_MEMBER_STATE_LEAVING
	if got := reasonOf(r, "region-of-one"); got != nil {
		t.Errorf("while the last node drains: got %v", got)
	}
}

func TestEarlyEvictionAdviceSuggestsWeightsOnlyIfTheyHelp(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name    string
		disks   []uint64 // in GiB; the first node evicts
		weights []uint32
		want    []string
	}{
		{"one small disk", []uint64{40, 160, 160}, nil, []string{"4 on n1, n2"}},
		{"three sizes", []uint64{50, 100, 210}, nil, []string{"2 on n1", "4 on n2"}},
		{"beyond the range of weights", []uint64{3, 500, 1000}, nil, []string{"8 on n1", "16 on n2"}},
		{"too much weight", []uint64{100, 100, 100}, []uint32{4, 1, 1}, []string{"1 on n0"}},
		{"already weighted", []uint64{40, 160, 160}, []uint32{1, 4, 4}, nil},
		{"similar disks", []uint64{90, 100, 110}, nil, nil},
		{"the large disk evicts", []uint64{160, 40, 40}, nil, nil},
		{"each node stores everything", []uint64{40, 160}, nil, nil},
		{"a limit is unknown", []uint64{40, 160, 0}, nil, nil},
	} {
		r := healthtest.Healthy()
		template := r.GetMembers()[0]
		r.Members = r.GetMembers()[2:]
		for i, disk := range test.disks {
			m := proto.CloneOf(template)
			m.Member.Id, m.Member.Weight, m.Report.DiskLimit, m.Report.DiskConfigured = fmt.Sprint("n", i), 1, disk<<30, disk<<30
			if test.weights != nil {
				m.Member.Weight = test.weights[i]
			}
			r.Members = append(r.Members, m)
		}
		r.Members[2].Report.RefetchedZips = 20
		reason := reasonOf(r, "evicting-early")
		var got []string
		for _, match := range regexp.MustCompile(`--weight (\d+ on n\d(?:, n\d)*)`).FindAllStringSubmatch(reason.GetCure(), -1) {
			got = append(got, match[1])
		}
		if reason == nil || !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want the weights %q", test.name, reason, test.want)
		}
	}
}

func TestOnlyACompleteCopyElsewhereMakesUpForUnreachableReplicas(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		copy *ringmodv1.CopyReport // of the other region
		want string
	}{
		"without --copy all": {nil, "copies-unreachable"},
		"catching up":        {&ringmodv1.CopyReport{}, "copies-unreachable"},
		"behind":             {&ringmodv1.CopyReport{CaughtUp: true, MissingBytes: 1}, "copies-unreachable"},
		"full":               {&ringmodv1.CopyReport{CaughtUp: true, Full: true}, "copies-unreachable"},
		"complete":           {&ringmodv1.CopyReport{CaughtUp: true}, "node-down"},
	} {
		r := healthtest.Healthy()
		r.Members[1].Up, r.Members[1].Report = false, nil
		r.Regions[0].NodesUp, r.Regions[0].PartitionsBelowReplicas, r.Regions[0].PartitionsUnavailable = 1, 2000, 2000
		for _, m := range r.GetMembers()[2:] {
			m.Report.CopyAll = test.copy
		}
		for _, code := range []string{"copies-unreachable", "node-down"} {
			if got := reasonOf(r, code); (got != nil) != (code == test.want) {
				t.Errorf("%s: got %v for %s, want only %s", name, got, code, test.want)
			}
		}
	}
}

func TestNodeDownWarnsAboutAReplicaThatMayLackItsCopies(t *testing.T) {
	t.Parallel()
	effect := func(change func(survivor *ringmodv1.MemberStatus)) string {
		r := healthtest.Healthy()
		r.Members[1].Up, r.Members[1].Report, r.Members[1].Since = false, nil, durationpb.New(time.Minute)
		change(r.GetMembers()[0])
		return reasonOf(r, "node-down").GetEffect()
	}
	if got := effect(func(*ringmodv1.MemberStatus) {}); strings.Contains(got, "eu-1") {
		t.Errorf("a complete replica is named: %s", got)
	}
	for name, change := range map[string]func(*ringmodv1.MemberStatus){
		"restarted since": func(m *ringmodv1.MemberStatus) { m.Report.Uptime = durationpb.New(time.Second) },
		"still copying":   func(m *ringmodv1.MemberStatus) { m.Report.PartitionsLacking = 1 },
	} {
		if got := effect(change); !strings.Contains(got, "eu-1") {
			t.Errorf("%s: the replica is not named: %s", name, got)
		}
	}
}

func TestEachRejectedEntryIsReportedOnceWithItsNodes(t *testing.T) {
	t.Parallel()
	r := healthtest.Healthy()
	a := &ringmodv1.RejectedCredentials{Entry: "corp.example/[ab]*", Host: "git.example"}
	b := &ringmodv1.RejectedCredentials{Entry: "corp.example/c", Host: "src.example"}
	r.Members[0].Report.RejectedCredentials = []*ringmodv1.RejectedCredentials{b, a}
	r.Members[1].Report.RejectedCredentials = []*ringmodv1.RejectedCredentials{a}
	h := health.Judge(r, healthtest.Now)
	if h.GetVerdict() != ringmodv1.HealthVerdict_HEALTH_VERDICT_DEGRADED || len(h.GetReasons()) != 2 {
		t.Fatalf("got %v, want degraded with two reasons", h)
	}
	for i, names := range [][]string{{a.GetEntry(), a.GetHost(), "eu-1", "eu-2"}, {b.GetEntry(), b.GetHost(), "eu-1"}} {
		for _, name := range names {
			if got := h.GetReasons()[i]; got.GetCode() != "credentials-rejected" || !strings.Contains(got.GetText(), name) {
				t.Errorf("%v lacks %s", got, name)
			}
		}
	}
}

func TestFailingRouteDoesNotDenyTheErrorsOfAGateway(t *testing.T) {
	t.Parallel()
	states := healthtest.States()
	r := states[slices.IndexFunc(states, func(s healthtest.State) bool { return s.Name == "route-down" })].Status
	for _, m := range r.GetMembers() {
		for _, g := range m.GetReport().GetGateways() {
			g.Failures = g.GetRequests()
		}
	}
	if got := reasonOf(r, "route-down").GetEffect(); got == "" || strings.Contains(got, "No requests fail") || reasonOf(r, "gateway-errors") == nil {
		t.Errorf("got the effect %q, want one that agrees with gateway-errors", got)
	}
}

func TestHostIsReportedOnceNodesHaveSeenItRefuseUnrelatedModules(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		refused    [2]string // by node
		contentAge time.Duration
		want       bool
	}{
		"unrelated":      {[2]string{"a.test/x", "a.test/y"}, time.Hour, true},
		"one module":     {[2]string{"a.test/x", "a.test/x/pkg"}, time.Hour, false},
		"supplied since": {[2]string{"a.test/x", "a.test/y"}, time.Second, false},
	} {
		r := healthtest.Healthy()
		for i, module := range tt.refused {
			r.Members[i].Report.Hosts = []*ringmodv1.HostReport{{
				Host: "mirror.test", State: ringmodv1.HostState_HOST_STATE_OK, Upstream: true, RefusedModules: []string{module},
				LastErrorAge: durationpb.New(time.Minute), ContentAge: durationpb.New(tt.contentAge),
			}}
		}
		if got := reasonOf(r, "upstream-held"); (got.GetVerdict() == ringmodv1.HealthVerdict_HEALTH_VERDICT_FAILING) != tt.want {
			t.Errorf("%s: got %v, want failing: %v", name, got, tt.want)
		}
	}
}

func TestCertificateThatANodeAndItsGatewayShareIsNamedOnce(t *testing.T) {
	t.Parallel()
	r := healthtest.Healthy()
	node := r.GetMembers()[0]
	expired := node.GetReport().GetCertificates()[0]
	expired.NotAfter = timestamppb.New(healthtest.Now.Add(-time.Hour))
	node.GetReport().Gateways = append(node.GetReport().Gateways, &ringmodv1.GatewayReport{
		Id: node.GetMember().GetId(), Certificates: []*ringmodv1.CertificateStatus{expired},
	})
	if text := reasonOf(r, "certificate-ended").GetText(); strings.Count(text, expired.GetFile()) != 1 {
		t.Errorf("got %q", text)
	}
}
