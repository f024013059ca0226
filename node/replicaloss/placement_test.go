package replicaloss

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cluster/health"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// settled returns the status of one region whose nodes have recorded their placement.
func settled(nodes int) *ringmodv1.StatusResponse {
	r := &ringmodv1.StatusResponse{View: &ringmodv1.View{Spec: &ringmodv1.RingSpec{Replicas: 2}}, Regions: []*ringmodv1.RegionStatus{{Region: "eu"}}}
	for i := range nodes {
		r.Members = append(r.Members, &ringmodv1.MemberStatus{
			Member: &ringmodv1.Member{Id: fmt.Sprint("n", i), Region: "eu", Weight: 1, Role: ringmodv1.Role_ROLE_NODE, State: ringmodv1.MemberState_MEMBER_STATE_ACTIVE},
			Up:     true, Report: &ringmodv1.MemberReport{DiskId: uint64(i + 1)},
		})
	}
	check(r, false)
	return r
}

func TestOnlyEmptiedOrForgottenReplicasAreALoss(t *testing.T) {
	t.Parallel()
	type member = *ringmodv1.MemberStatus
	for name, row := range map[string]struct {
		change func(member)
		lost   bool
	}{
		"emptied":   {func(m member) { m.Report = &ringmodv1.MemberReport{DiskId: 99} }, true},
		"forgotten": {func(m member) { m.Report, m.Member.State = nil, ringmodv1.MemberState_MEMBER_STATE_FORGOTTEN }, true},
		"emptied, with a record of their own": {func(m member) {
			origin := m.GetReport().GetPlacements()[0].GetOrigin()
			m.Report = &ringmodv1.MemberReport{DiskId: 99, Placements: []*ringmodv1.Placement{{Region: "eu", Origin: origin + 1, Generation: 9}}}
		}, true},
		"down":                        {func(m member) { m.Report, m.Up = nil, false }, false},
		"drained":                     {func(m member) { m.Report, m.Member.State = nil, ringmodv1.MemberState_MEMBER_STATE_LEFT }, false},
		"renamed":                     {func(m member) { m.Member.Id += "-new" }, false},
		"rolled back, or a new index": {func(m member) { m.Report = &ringmodv1.MemberReport{} }, false},
	} {
		r := settled(3)
		row.change(r.GetMembers()[0])
		row.change(r.GetMembers()[1])
		all, _ := advance(r, false)
		if n := all[0].GetLostPartitions(); (n > 0) != row.lost || n > ring.Partitions/2 {
			t.Errorf("two of three nodes %s: %d partitions are lost", name, n)
		}
	}
}

// check makes all reporting nodes adopt the result of one check, and returns it.
func check(r *ringmodv1.StatusResponse, accept bool) *ringmodv1.Placement {
	all, _ := advance(r, accept)
	for _, m := range r.GetMembers() {
		if m.GetReport() != nil {
			m.Report.Placements = all
		}
	}
	return all[0]
}

func addNode(r *ringmodv1.StatusResponse, state ringmodv1.MemberState, report *ringmodv1.MemberReport) *ringmodv1.MemberStatus {
	m := &ringmodv1.MemberStatus{
		Member: &ringmodv1.Member{Id: fmt.Sprint("n", len(r.GetMembers())), Region: "eu", Weight: 1, Role: ringmodv1.Role_ROLE_NODE, State: state},
		Up:     true, Report: report,
	}
	r.Members = append(r.Members, m)
	return m
}

func TestNewNodeCanCauseALossOnceItIsActive(t *testing.T) {
	t.Parallel()
	type member = *ringmodv1.MemberStatus
	const active, joining = ringmodv1.MemberState_MEMBER_STATE_ACTIVE, ringmodv1.MemberState_MEMBER_STATE_JOINING
	forget := func(m member) { m.Report, m.Member.State = nil, ringmodv1.MemberState_MEMBER_STATE_FORGOTTEN }
	for name, row := range map[string]struct {
		state  ringmodv1.MemberState
		silent bool // at the first check
		change func(member)
		lost   bool
	}{
		"forgotten":                   {active, false, forget, true},
		"emptied":                     {active, false, func(m member) { m.Report = &ringmodv1.MemberReport{DiskId: 99} }, true},
		"forgotten before any report": {active, true, forget, true},
		"forgotten while joining":     {joining, false, forget, false},
		"drained":                     {active, false, func(m member) { m.Report, m.Member.State = nil, ringmodv1.MemberState_MEMBER_STATE_LEFT }, false},
		"late with its first report":  {active, true, func(m member) { m.Report = &ringmodv1.MemberReport{DiskId: 50} }, false},
	} {
		r := settled(2)
		r.View.Spec.Replicas = 1
		m := addNode(r, row.state, &ringmodv1.MemberReport{DiskId: 50, Comparing: true})
		if row.silent {
			m.Report, m.Up = nil, false
		}
		check(r, false)
		row.change(m)
		for range 2 {
			if n := check(r, false).GetLostPartitions(); (n > 0) != row.lost || n > ring.Partitions/2 {
				t.Errorf("%s: %d partitions are lost", name, n)
			}
		}
		check(r, true)
		if p := check(r, false); p.GetLostPartitions() > 0 || p.GetInterim() != nil {
			t.Errorf("%s: got %v after the acceptance", name, p)
		}
	}
}

func TestNodeThatWasLostEarlierDoesNotCountAgainstANewOne(t *testing.T) {
	t.Parallel()
	r := settled(3)
	first := r.GetMembers()[0]
	first.Report, first.Member.State = nil, ringmodv1.MemberState_MEMBER_STATE_FORGOTTEN
	added := addNode(r, ringmodv1.MemberState_MEMBER_STATE_ACTIVE, &ringmodv1.MemberReport{DiskId: 50, Comparing: true})
	check(r, false)
	added.Report = &ringmodv1.MemberReport{DiskId: 99, Comparing: true}
	if p := check(r, false); p.GetLostPartitions() > 0 {
		t.Errorf("got %v", p)
	}
}

func TestRegionWithAnArchiveHasNoDisksToLose(t *testing.T) {
	t.Parallel()
	r := settled(3)
	r.Members[0].Report.Archive = &ringmodv1.ArchiveReport{}
	if all, final := advance(r, false); len(all[0].GetNodes()) > 0 || !final {
		t.Errorf("got %v, final %t", all, final)
	}
}

func BenchmarkAdvance(b *testing.B) {
	for _, nodes := range []int{6, 60} {
		for _, growing := range []bool{false, true} {
			b.Run(fmt.Sprint(nodes, "-nodes/growing=", growing), func(b *testing.B) {
				r := settled(nodes)
				if growing {
					addNode(r, ringmodv1.MemberState_MEMBER_STATE_ACTIVE, &ringmodv1.MemberReport{DiskId: 99, Comparing: true})
					check(r, false)
				}
				for b.Loop() {
					advance(r, false)
				}
				b.ReportMetric(float64(proto.Size(health.Placements(r)[0])), "B/report")
			})
		}
	}
}
