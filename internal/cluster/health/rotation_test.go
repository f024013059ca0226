package health_test

import (
	"fmt"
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

// formatRotations formats each group as "USES/TRUSTS:MEMBERS", with one character for each key.
func formatRotations(all []*ringmodv1.Rotation) string {
	var lines []string
	for _, r := range all {
		line := r.GetKind()
		for _, g := range r.GetGroups() {
			line += " " + g.GetUses().GetId()[:1] + "/"
			for _, k := range g.GetTrusts() {
				line += k.GetId()[:1]
			}
			line += ":" + strings.Join(g.GetMembers(), ",")
		}
		if len(r.GetUnknown()) > 0 {
			line += " ?:" + strings.Join(r.GetUnknown(), ",")
		}
		if r.GetNextStepSafe() {
			line += " safe"
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "; ")
}

// addGossipingGateway adds gateway g to the member table, with the keys of node eu-1.
func addGossipingGateway(r *ringmodv1.StatusResponse, state ringmodv1.MemberState, up bool) {
	node := r.GetMembers()[0].GetReport()
	node.Gateways = append(node.Gateways, &ringmodv1.GatewayReport{Id: "g", Certificates: node.GetCertificates(), Keys: node.GetKeys()})
	r.Members = append(r.Members, &ringmodv1.MemberStatus{Member: &ringmodv1.Member{Id: "g", Role: ringmodv1.Role_ROLE_GATEWAY, State: state}, Up: up})
}

func TestNextStepIsSafeOnlyIfAllMembersAreKnownToHaveTheSameKeys(t *testing.T) {
	t.Parallel()
	type status = *ringmodv1.StatusResponse
	const (
		nodes  = "eu-1,eu-2,us-1,us-2"
		others = "eu-1,eu-2,gw-eu,gw-us,us-1" // all except us-2
		all    = others + ",us-2"
		active = ringmodv1.MemberState_MEMBER_STATE_ACTIVE
	)
	set := func(authorities, gossip, id string) func(status) {
		return func(r status) { healthtest.SetKeys(r, authorities, gossip, id) }
	}
	gone := func(state ringmodv1.MemberState) func(status) {
		return func(r status) { r.Members[3].Member.State, r.Members[3].Up, r.Members[3].Report = state, false, nil }
	}
	older := healthtest.Healthy().GetMembers()[3].GetReport()
	for _, test := range []struct {
		name, authorities, gossip string
		change                    func(status)
		want                      string
	}{
		{"no keys", "", "", nil, ""},
		{"no keys and a node down", "", "", gone(active), ""},
		{"one generation", "1", "x", nil, "cluster-key 1/1:" + all + " safe"},
		{"step 1", "12", "xy", nil, "cluster-key 1/12:" + all + " safe"},
		{"step 2 under way", "21", "yx", set("12", "xy", "us-2"), "cluster-key 2/12:" + others + " 1/12:us-2"},
		{"only gossip keys differ", "12", "xy", set("12", "x", "us-2"), "cluster-key 1/12:" + all + "; gossip-key x/xy:eu-1,eu-2,us-1 x/x:us-2"},
		{"CA and gossip key", "ab", "x", nil, "ca a/ab:" + all + " safe; gossip-key x/x:" + nodes + " safe"},
		{"order and duplicates", "abc", "", set("acbb", "", "us-2"), "ca a/abc:" + all + " safe"},
		{"gossip key alone", "", "xy", set("", "yx", "us-2"), "gossip-key x/xy:eu-1,eu-2,us-1 y/xy:us-2"},
		{"node down", "1", "x", gone(active), "cluster-key 1/1:" + others + " ?:us-2"},
		{"node silent", "1", "x", func(r status) { r.Members[3].Report = nil }, "cluster-key 1/1:" + others + " ?:us-2"},
		{"node left", "1", "x", gone(ringmodv1.MemberState_MEMBER_STATE_LEFT), "cluster-key 1/1:" + others + " safe"},
		{"node forgotten", "1", "x", gone(ringmodv1.MemberState_MEMBER_STATE_FORGOTTEN), "cluster-key 1/1:" + others + " safe"},
		{"older node", "a", "x", func(r status) {
			r.Members[3].Report = &ringmodv1.MemberReport{Certificates: older.GetCertificates()}
		}, "ca a/a:" + others + " ?:us-2; gossip-key x/x:eu-1,eu-2,us-1 ?:us-2"},
		{"older following gateway", "a", "x", func(r status) {
			r.Members[0].Report.Gateways[0] = older.GetGateways()[0]
		}, "ca a/a:eu-1,eu-2,gw-us,us-1,us-2 ?:gw-eu; gossip-key x/x:" + nodes + " safe"},
		{"moving from certificates", "12", "xy", func(r status) {
			healthtest.SetKeys(r, "1", "x", "us-2")
			r.Members[3].Report.Certificates[1].Generation = 0
		}, "cluster-key 1/12:" + others + " 1/1:us-2"},
		{"gossiping gateway", "", "x", func(r status) { addGossipingGateway(r, active, true) }, "gossip-key x/x:eu-1,eu-2,g,us-1,us-2 safe"},
		{"gossiping gateway down", "", "x", func(r status) { addGossipingGateway(r, active, false) }, "gossip-key x/x:" + nodes + " ?:g"},
		{"last report of a gateway that left", "1", "x", func(r status) {
			addGossipingGateway(r, ringmodv1.MemberState_MEMBER_STATE_LEFT, false)
		}, "cluster-key 1/1:" + all + " safe"},
		{"gateway that has stopped gossiping", "1", "x", func(r status) {
			addGossipingGateway(r, active, false)
			node := r.Members[0].Report
			old := node.Gateways[len(node.Gateways)-1]
			node.Gateways = append(node.Gateways, &ringmodv1.GatewayReport{Id: "g", Follows: true, Certificates: old.GetCertificates()})
			old.Age = durationpb.New(time.Second)
		}, "cluster-key 1/1:eu-1,eu-2,g,gw-eu,gw-us,us-1,us-2 safe"},
		{"gateway of a node", "1", "x", func(r status) {
			r.Members[0].Report.Gateways = append(r.Members[0].Report.Gateways, &ringmodv1.GatewayReport{Id: "eu-1", Follows: true})
		}, "cluster-key 1/1:" + all + " safe"},
		{"gateways with one ID", "ab", "", func(r status) {
			twin := proto.CloneOf(r.GetMembers()[0].GetReport().GetGateways()[0])
			twin.Host, twin.Certificates = "h", twin.GetCertificates()[:2]
			r.Members[0].Report.Gateways = append(r.Members[0].Report.Gateways, twin)
		}, "ca a/ab:eu-1,eu-2,gw-eu@(),gw-us,us-1,us-2 a/a:gw-eu@h()"},
	} {
		r := healthtest.Healthy()
		healthtest.SetKeys(r, test.authorities, test.gossip)
		if test.change != nil {
			test.change(r)
		}
		if got := formatRotations(health.Rotations(r)); got != test.want {
			t.Errorf("%s:\ngot  %s\nwant %s", test.name, got, test.want)
		}
	}
}

func TestRotationAdviceNamesOnlyTheMembersThatAreBehind(t *testing.T) {
	t.Parallel()
	steps := []string{"1", "12", "21", "2", "23"}
	for i, ahead := range steps[1:] {
		for _, behind := range steps[:i+1] {
			r := healthtest.Healthy()
			healthtest.SetKeys(r, behind, "")
			healthtest.SetKeys(r, ahead, "", "us-2")
			if advice := health.Rotations(r)[0].GetAdvice(); !strings.Contains(advice, "eu-1") || strings.Contains(advice, "us-2") {
				t.Errorf("us-2 has %s and the others %s: got %q", ahead, behind, advice)
			}
			if h := health.Judge(r, healthtest.Now); len(h.GetReasons()) > 0 {
				t.Errorf("us-2 has %s and the others %s: got %v, want no problem", ahead, behind, h)
			}
		}
	}
}

func TestOnlyTheAuthorityInUseIsReportedBeforeItExpires(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for _, test := range []struct {
		name, authorities string
		expiring          string // the authority that left and lifetime apply to
		left, lifetime    time.Duration
		ownCertificate    bool // whether the member certificate is from a file
		want              string
	}{
		{"more than a year", "1", "1", 366 * day, 3652 * day, false, ""},
		{"less than a year", "1", "1", 364 * day, 3652 * day, false, "DEGRADED cluster-key-expiring"},
		{"last hour", "1", "1", time.Hour, 3652 * day, false, "FAILING cluster-key-expiring"},
		{"expired", "1", "1", -day, 3652 * day, false, "FAILING cluster-key-expiring"},
		{"new generation only trusted", "12", "1", 20 * day, 3652 * day, false, "DEGRADED cluster-key-expiring"},
		{"new generation in use", "21", "1", -day, 3652 * day, false, ""},
		{"short-lived CA as generation 1", "12", "1", 40 * day, 90 * day, true, ""},
		{"certificate file during a move", "12", "", time.Hour, 0, true, "FAILING certificate-ended"},
		{"new CA only trusted", "ab", "a", 20 * day, 3652 * day, true, "DEGRADED certificate-ending"},
		{"new CA in use", "ba", "a", 20 * day, 3652 * day, true, ""},
	} {
		r := healthtest.Healthy()
		healthtest.SetKeys(r, test.authorities, "")
		end := healthtest.Now.Add(test.left)
		for _, cert := range healthtest.Certificates(r) {
			switch {
			case cert.GetUse() == "member":
				if test.ownCertificate {
					cert.File = "member.pem"
				}
				if test.left < day && test.left > 0 { // A certificate does not outlive its issuer.
					cert.NotAfter = timestamppb.New(end)
				}
			case cert.GetId()[:1] == test.expiring:
				cert.NotBefore, cert.NotAfter = timestamppb.New(end.Add(-test.lifetime)), timestamppb.New(end)
			}
		}
		var got []string
		for _, reason := range health.Judge(r, healthtest.Now).GetReasons() {
			got = append(got, fmt.Sprint(strings.TrimPrefix(reason.GetVerdict().String(), "HEALTH_VERDICT_"), " ", reason.GetCode()))
		}
		if strings.Join(got, ", ") != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func TestMembersWithTheSameReloadErrorShareAReason(t *testing.T) {
	t.Parallel()
	r := healthtest.Healthy()
	healthtest.SetKeys(r, "1", "x")
	r.Members[0].Report.Keys.ReloadError, r.Members[1].Report.Keys.ReloadError = "error 1", "error 1"
	r.Members[0].Report.Gateways[1].Keys.ReloadError = "error 2"
	var got []string
	for _, reason := range health.Judge(r, healthtest.Now).GetReasons() {
		got = append(got, reason.GetCode()+":"+reason.GetSubject())
	}
	if want := []string{"key-file-invalid:", "key-file-invalid:gw-us"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
