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
	all, _ := advance(r, false)
	for _, m := range r.GetMembers() {
		m.Report.Placements = all
	}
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
		b.Run(fmt.Sprint(nodes, "-nodes"), func(b *testing.B) {
			r := settled(nodes)
			for b.Loop() {
				advance(r, false)
			}
			b.ReportMetric(float64(proto.Size(health.Placements(r)[0])), "B/report")
		})
	}
}
