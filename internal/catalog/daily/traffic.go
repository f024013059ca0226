package daily

import (
	"context"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/presence"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	// maxReportAge allows a running gateway to miss one report.
	maxReportAge = 25 * time.Second
	// droppedRuns stands for the processes beyond maxRuns in TrafficDay.missing.
	droppedRuns = "(others)"
)

// Traffic pulls the records of the nodes that have a report in status, and returns the cluster's totals. It also
// updates the working sets in those reports, which lack what their nodes had not yet received from others.
func (k *Keeper) Traffic(ctx context.Context, status *ringmodv1.StatusResponse) *ringmodv1.Traffic {
	k.Collect()
	who := k.survey(ctx, status)
	for _, m := range status.GetMembers() {
		if report := m.GetReport(); report.GetWorkingSet() != nil {
			report.WorkingSet = k.workingSet(m.GetMember().GetRegion())
		}
	}
	return k.current().traffic(dayOf(time.Now()), who)
}

// attendance says whose counts are expected, and whose are up to date.
type attendance struct {
	current []run
	absent  []string // members that are down or have not responded
}

func (k *Keeper) survey(ctx context.Context, status *ringmodv1.StatusResponse) attendance {
	who := attendance{current: []run{k.self}}
	var nodes []string
	for _, m := range status.GetMembers() {
		member, report := m.GetMember(), m.GetReport()
		switch {
		case member.GetId() == k.self.member, member.GetRole() != ringmodv1.Role_ROLE_NODE, ring.State(member.GetState()).IsTombstone():
		case report == nil:
			who.absent = append(who.absent, member.GetId())
		default:
			nodes = append(nodes, member.GetId())
		}
		for _, g := range report.GetGateways() {
			if g.GetAge().AsDuration() < maxReportAge {
				who.current = append(who.current, run{g.GetId(), g.GetDailyRun()})
			}
		}
	}
	responded := k.refresh(ctx, nodes)
	who.current = append(who.current, responded...)
	for _, id := range nodes {
		if !slices.ContainsFunc(responded, func(r run) bool { return r.member == id }) {
			who.absent = append(who.absent, id)
		}
	}
	for _, g := range presence.DownGateways(status) {
		who.absent = append(who.absent, g.GetId())
	}
	return who
}

func (b book) traffic(today day, who attendance) *ringmodv1.Traffic {
	lastSeen := map[string]day{}
	for d := today - keptDays; d <= today; d++ {
		for id := range b[key{day: d}].runs {
			lastSeen[id.member] = d
		}
	}
	traffic := &ringmodv1.Traffic{}
	for d := today - shownDays + 1; d <= today; d++ {
		r, recorded := b[key{day: d}]
		if !recorded && len(traffic.GetDays()) == 0 {
			continue
		}
		total, missing := r.total(who.current)
		for _, member := range who.absent { // it may have been serving behind a network partition
			if last, seen := lastSeen[member]; d == today || (seen && d > last) {
				missing = append(missing, member)
			}
		}
		for _, id := range who.current {
			if _, counted := r.runs[id]; d == today && !counted { // its clock is wrong, or its first record has not arrived
				missing = append(missing, id.member)
			}
		}
		slices.Sort(missing)
		traffic.Days = append(traffic.Days, &ringmodv1.TrafficDay{
			Date: d.String(), UpstreamBytes: total.upstream, OtherRegionBytes: total.otherRegion, ServedBytes: total.served,
			CacheBytes: total.hit, Missing: slices.Compact(missing),
		})
	}
	return traffic
}

// total returns the sum of a day's counts, and the members with a run that is neither complete nor current.
func (r record) total(current []run) (sum counts, missing []string) {
	for id, c := range r.runs {
		sum = sum.plus(c)
		if !c.complete && !slices.Contains(current, id) {
			missing = append(missing, id.member)
		}
	}
	if len(r.runs) == maxRuns {
		missing = append(missing, droppedRuns)
	}
	return sum, missing
}
