package main

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Drain streams m.drainResponses for node n3, echoing the requested timeout in seconds as
// StreamsLeft.
func (m *fakeMember) Drain(req *ringmodv1.DrainRequest, stream grpc.ServerStreamingServer[ringmodv1.DrainResponse]) error {
	if m.drainResponses == nil || req.GetNodeId() != "n3" {
		return status.Errorf(codes.NotFound, "there is no member %q", req.GetNodeId())
	}
	for _, r := range m.drainResponses {
		r.StreamsLeft = uint32(req.GetStreamTimeout().GetSeconds())
		if err := stream.Send(r); err != nil {
			return err
		}
	}
	return m.err
}

// SetState accepts only a forced request to forget a member.
func (m *fakeMember) SetState(_ context.Context, req *ringmodv1.SetStateRequest) (*ringmodv1.SetStateResponse, error) {
	if req.GetState() != ringmodv1.MemberState_MEMBER_STATE_FORGOTTEN || !req.GetForce() {
		return nil, status.Errorf(codes.FailedPrecondition, "%s is up", req.GetMemberId())
	}
	member := &ringmodv1.Member{Id: req.GetMemberId()}
	if strings.HasPrefix(member.GetId(), "gw") {
		member.Role = ringmodv1.Role_ROLE_GATEWAY
	}
	return &ringmodv1.SetStateResponse{Member: member}, nil
}

func TestDrainPrintsProgressUntilTheNodeLeaves(t *testing.T) {
	t.Parallel()
	const leaving, left = ringmodv1.MemberState_MEMBER_STATE_LEAVING, ringmodv1.MemberState_MEMBER_STATE_LEFT
	inProgress := &ringmodv1.DrainResponse{State: leaving, Counted: true, ObjectsLeft: 2, BytesLeft: 3 << 20}
	sequence := []*ringmodv1.DrainResponse{
		{State: leaving}, inProgress, inProgress, {State: leaving, Counted: true}, {State: left, Counted: true, Replicated: true},
	}
	for _, test := range []struct {
		responses []*ringmodv1.DrainResponse
		err       error
		args      string
		exit      int
		stdout    string
		stderr    string // substring of standard error
	}{
		{sequence, nil, "n3 --stream-timeout 0s", 0, "n3 is leaving: counting objects to hand off\n" +
			"n3 is leaving: 2 objects (3.0M) to hand off\n" +
			"n3 is leaving: handoff complete\n" +
			"n3 has left and all its data is on other nodes. You can delete its data directory.\n" +
			"Remove n3 from any --join and --view-from lists of the other members.\n", ""},
		{sequence[:1], nil, "n3 --stream-timeout 7s", 1, "n3 is leaving: counting objects to hand off, 7 active downloads\n", "before n3 left"},
		{
			sequence[4:], nil, "n3 --json --stream-timeout 0s", 0,
			`{"state":"MEMBER_STATE_LEFT","objects_left":"0","bytes_left":"0","streams_left":0,"counted":true,"waiting":"","objects_declined":"0","replicated":true,"objects_lost":"0"}` + "\n", "",
		},
		{sequence[:1], status.Error(codes.Aborted, "it ends"), "n3 --stream-timeout 0s", 1, "n3 is leaving: counting objects to hand off\n", "it ends"},
		{nil, nil, "n4", 1, "", `there is no member "n4"`},
		{nil, nil, "", 2, "", "specify one node ID"},
		{nil, nil, "n3 n4", 2, "", "specify one node ID"},
	} {
		addr := serveMember(t, &fakeMember{drainResponses: test.responses, err: test.err})
		exit, stdout, stderr := runCLI(t, append([]string{"drain", "--addr", addr}, strings.Fields(test.args)...)...)
		got := strings.ReplaceAll(stdout, `, "`, `,"`) // protojson varies its white space
		if exit != test.exit || got != test.stdout || !strings.Contains(stderr, test.stderr) || strings.Count(stderr, "\n") > 1 {
			t.Errorf("drain %s: exit %d\n%s%s\nwant %d\n%s%s", test.args, exit, stdout, stderr, test.exit, test.stdout, test.stderr)
		}
	}
}

func TestDrainAdvisesDeletingDataOnlyAfterFullReplication(t *testing.T) {
	t.Parallel()
	const leaving, left = ringmodv1.MemberState_MEMBER_STATE_LEAVING, ringmodv1.MemberState_MEMBER_STATE_LEFT
	for _, test := range []struct {
		last *ringmodv1.DrainResponse
		exit int
	}{
		{&ringmodv1.DrainResponse{State: left, Counted: true, Replicated: true}, 0},
		{&ringmodv1.DrainResponse{State: left, Counted: true}, 1}, // the node had already left, or runs an older release
		{&ringmodv1.DrainResponse{State: left, Counted: true, ObjectsDeclined: 7}, 1},
	} {
		addr := serveMember(t, &fakeMember{drainResponses: []*ringmodv1.DrainResponse{{State: leaving, Waiting: "n2 is down"}, test.last}})
		exit, stdout, stderr := runCLI(t, "drain", "n3", "--addr", addr)
		if exit != test.exit || strings.Contains(stdout, "can delete") != test.last.GetReplicated() || !strings.Contains(stdout, "n2 is down") {
			t.Errorf("after %v: exit %d, want %d\n%s%s", test.last, exit, test.exit, stdout, stderr)
		}
	}
}

func TestForgetSendsForceFlagAndPrintsTheOutcome(t *testing.T) {
	t.Parallel()
	addr := serveMember(t, fakeMemberWithNodes("n3", "n4"))
	for _, test := range []struct {
		args string
		exit int
		want string
	}{
		{"n3 --force", 0, "n3 was removed"},
		{"n3 n4 --force", 0, "n3 was removed from the cluster.\nn4 was removed"},
		{"n3 n4 --force", 0, "n3, n4 from any --join and --view-from"},
		{"n3", 1, "n3 is up"},
		{"", 2, "specify one node or gateway ID"},
	} {
		exit, stdout, stderr := runCLI(t, append([]string{"forget", "--addr", addr}, strings.Fields(test.args)...)...)
		if got := fmt.Sprint(stdout, stderr); exit != test.exit || !strings.Contains(got, test.want) {
			t.Errorf("forget %s: exit %d, %q, want %d, %q", test.args, exit, got, test.exit, test.want)
		}
	}
}

func fakeMemberWithNodes(ids ...string) *fakeMember {
	r := &ringmodv1.StatusResponse{}
	for _, id := range ids {
		r.Members = append(r.Members, &ringmodv1.MemberStatus{Member: &ringmodv1.Member{Id: id}})
	}
	return &fakeMember{status: r}
}

func TestForgetRemovesNoMemberIfOneIDIsUnknown(t *testing.T) {
	t.Parallel()
	exit, stdout, stderr := runCLI(t, "forget", "n3", "typo", "--force", "--addr", serveMember(t, fakeMemberWithNodes("n3")))
	if exit != 1 || stdout != "" || !strings.Contains(stderr, "typo") {
		t.Errorf("exit %d, want 1 and no removal:\n%s%s", exit, stdout, stderr)
	}
}

func TestDrainReportsLostObjects(t *testing.T) {
	t.Parallel()
	last := &ringmodv1.DrainResponse{State: ringmodv1.MemberState_MEMBER_STATE_LEFT, Counted: true, ObjectsLost: 7}
	exit, stdout, stderr := runCLI(t, "drain", "n3", "--addr", serveMember(t, &fakeMember{drainResponses: []*ringmodv1.DrainResponse{last}}))
	if exit != 1 || !strings.Contains(stdout, "7 ") {
		t.Errorf("exit %d, want 1 and the number of lost objects:\n%s%s", exit, stdout, stderr)
	}
}

func TestForgetAcceptsMissingSeedsWithOrWithoutAPort(t *testing.T) {
	t.Parallel()
	m := fakeMemberWithNodes("n1")
	m.status.Members[0].Report = &ringmodv1.MemberReport{MissingSeeds: []string{"a.test:8083", "b.test:8083"}}
	if exit, stdout, stderr := runCLI(t, "forget", "a.test", "b.test:8083", "--force", "--addr", serveMember(t, m)); exit != 0 {
		t.Errorf("exit %d:\n%s%s", exit, stdout, stderr)
	}
}

func TestForgetAcceptsMissingGatewaysAndGivesNoAdviceForNodes(t *testing.T) {
	t.Parallel()
	m := fakeMemberWithNodes("n1")
	m.status.Members[0].Report = &ringmodv1.MemberReport{MissingGateways: []*ringmodv1.GatewayRun{{BootId: 1, Id: "gw1"}, {BootId: 2, Id: "gw2"}}}
	exit, stdout, stderr := runCLI(t, "forget", "gw1", "gw2", "--force", "--addr", serveMember(t, m))
	if exit != 0 || strings.Count(stdout, "\n") != 2 {
		t.Errorf("exit %d, want 0 and one line for each gateway:\n%s%s", exit, stdout, stderr)
	}
}
