package admincmd

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/txtar"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/health/healthtest"
	"github.com/ringmod/ringmod/internal/testing/golden"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

var verdicts = regexp.MustCompile(`(?m)^(ok|degraded|failing) `)

func TestStatusOutputForEachHealthProblemMatchesGoldenFile(t *testing.T) {
	t.Parallel()
	archive := &txtar.Archive{Comment: []byte("What status prints of a well cluster, and of the same in each kind of trouble.\n\n")}
	for _, state := range append([]healthtest.State{{Name: "ok", Status: healthtest.Healthy()}}, healthtest.States()...) {
		var out bytes.Buffer
		r := state.Status
		r.Health = health.Judge(r, healthtest.Now)
		printStatus(&out, r, statusFormat{})
		archive.Files = append(archive.Files, txtar.File{Name: state.Name, Data: out.Bytes()})
		found := verdicts.FindAllString(out.String(), -1)
		if len(found) != len(r.GetHealth().GetReasons())+1 {
			t.Errorf("%s: got the verdicts %q, want one for each problem and the overall one", state.Name, found)
		}
		for _, reason := range r.GetHealth().GetReasons() {
			for _, sentence := range []string{reason.GetText(), reason.GetEffect(), reason.GetCure()} {
				if sentence == "" || !strings.Contains(out.String(), sentence) {
					t.Errorf("%s: no %q in\n%s", state.Name, sentence, &out)
				}
			}
		}
	}
	golden.Check(t, "testdata/troubles/status.txtar", string(txtar.Format(archive)))
}

func TestStatusExcludesADepartedNodeFromTheMemberCount(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	r := healthtest.Healthy()
	left := healthtest.Healthy().GetMembers()[3]
	left.Member.Id, left.Member.State, left.Up = "us-3", ringmodv1.MemberState_MEMBER_STATE_LEFT, false
	r.Members = append(r.Members, left)
	r.Health = health.Judge(r, healthtest.Now)
	printStatus(&out, r, statusFormat{})
	if !strings.Contains(out.String(), "6 members are up,") { // four nodes, two gateways
		t.Errorf("got\n%s", &out)
	}
}

func TestGatewayThatStoppedGossipingIsListedOnceAsFollowing(t *testing.T) {
	t.Parallel()
	report := &ringmodv1.MemberReport{Gateways: []*ringmodv1.GatewayReport{{Id: "g1", Follows: true}}}
	r := &ringmodv1.StatusResponse{Members: []*ringmodv1.MemberStatus{
		{Member: &ringmodv1.Member{Id: "n1", Role: ringmodv1.Role_ROLE_NODE}, Up: true, Report: report},
		{Member: &ringmodv1.Member{Id: "g1", Role: ringmodv1.Role_ROLE_GATEWAY}},
	}}
	if rows := *membersTable(r); len(rows) != 3 || !slices.Contains(rows[2], "following") {
		t.Errorf("got %q", rows)
	}
}

func TestDiskColumnIncludesClonesAndShowsTheirSize(t *testing.T) {
	t.Parallel()
	m := healthtest.Healthy().GetMembers()[0]
	m.Report.Clones, m.Report.CloneBytes = 7, 3<<29
	if got, want := storageCells(m)[0], "13.5G of 100G (1.5G in 7 clones)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestHostIsUpOnlyIfItHasRespondedToANode(t *testing.T) {
	t.Parallel()
	for want, hosts := range map[string][]*ringmodv1.HostReport{
		"unchecked":   {{NoResponse: true}, {NoResponse: true}},
		"NO RESPONSE": {{NoResponse: true}, {NoResponse: true, LastError: "connection refused", LastErrorAge: &durationpb.Duration{}}},
		"up":          {{NoResponse: true}, {}},
	} {
		r := &ringmodv1.StatusResponse{}
		for _, h := range hosts {
			r.Members = append(r.Members, &ringmodv1.MemberStatus{Report: &ringmodv1.MemberReport{Hosts: []*ringmodv1.HostReport{h}}})
		}
		if got := hostState(aggregateHosts(r)[0]); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
