package capacity

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const gib = 1 << 30

func series(n int, size func(age float64) float64) (all []uint64) {
	for age := range n {
		all = append(all, uint64(size(float64(age))*gib))
	}
	return all
}

// region has nodes with 100 GiB each, which share one working set.
type region struct {
	set     *ringmodv1.WorkingSet
	members []ring.Member
	reports []*ringmodv1.MemberReport
}

// newRegion returns a region with a node for each letter of zones.
func newRegion(zones string, used, growth float64) *region {
	r := &region{set: &ringmodv1.WorkingSet{
		History: durationpb.New(4 * week), Bytes: uint64(used * gib), WeeklyBytes: series(22, func(age float64) float64 { return used - growth*age/7 }),
	}}
	for _, zone := range zones {
		r.add(string(zone), 1, 100*gib)
	}
	return r
}

func (r *region) add(zone string, weight int, limit uint64) {
	m := ringtest.Node(fmt.Sprint("n", len(r.members)), "eu")
	m.Zone, m.Weight = zone, weight
	r.members, r.reports = append(r.members, m), append(r.reports, &ringmodv1.MemberReport{DiskLimit: limit, WorkingSet: r.set})
}

func (r *region) status(t testing.TB) *ringmodv1.StatusResponse {
	t.Helper()
	s := &ringmodv1.StatusResponse{Regions: []*ringmodv1.RegionStatus{{Region: "eu"}}}
	for i, m := range r.members {
		s.Members = append(s.Members, &ringmodv1.MemberStatus{Member: &ringmodv1.Member{Id: m.ID, Region: m.Region}, Report: r.reports[i]})
	}
	Assess(s, ringtest.View(t, r.members...))
	return s
}

func (r *region) assess(t testing.TB) *ringmodv1.Capacity {
	t.Helper()
	return r.status(t).GetRegions()[0].GetCapacity()
}

func TestShortageNeedsOneReportButFittingNeedsAllAndAWeek(t *testing.T) {
	t.Parallel()
	young := func(r *region) { r.set.History, r.set.WeeklyBytes = durationpb.New(50*time.Hour), nil }
	down := func(r *region) { r.reports[1] = nil }
	busyNeighbor := func(r *region) { r.members[1].Region, r.reports[1].WorkingSet = "us", newRegion("", 90, 0).set }
	for name, tt := range map[string]struct {
		region *region
		change func(*region)
		want   ringmodv1.CapacityOutlook
		words  string
	}{
		"single node":         {newRegion("a", 70, 0), nil, Fits, "fits"},
		"shrinking":           {newRegion("aa", 70, -9), nil, Fits, "fits"},
		"growing":             {newRegion("aa", 64, 5), nil, Fits, "fits for about 29 days"},
		"growing fast":        {newRegion("aa", 70, 10), nil, Low, "fits for about 10 days"},
		"nearly full":         {newRegion("aa", 80, 0), nil, Low, "barely fits"},
		"third node":          {newRegion("aaa", 100, 0), nil, NeedsAllNodes, "fits only with all nodes"},
		"fourth node":         {newRegion("aaaa", 100, 0), nil, Fits, "fits"},
		"joining":             {newRegion("aaaa", 100, 0), func(r *region) { r.members[3].State = ring.Joining }, Fits, "fits"},
		"leaving":             {newRegion("aaaa", 100, 0), func(r *region) { r.members[3].State = ring.Leaving }, NeedsAllNodes, "fits only with all nodes"},
		"alone in its zone":   {newRegion("aaab", 100, 0), nil, Exceeded, "does not fit"},
		"small disk":          {newRegion("aaaa", 30, 0), func(r *region) { r.reports[2].DiskLimit = 10 * gib }, Exceeded, "does not fit"},
		"private versions":    {newRegion("aa", 30, 0), func(r *region) { r.reports[0].Retained = &ringmodv1.Retained{Bytes: 60 * gib} }, Exceeded, "does not fit"},
		"young":               {newRegion("aa", 10, 0), young, Unknown, "not known yet; only 2 days of history"},
		"young and too small": {newRegion("aa", 90, 0), young, Exceeded, "does not fit; only 2 days of history"},
		"down":                {newRegion("aa", 10, 0), down, Unknown, "not known yet; no data from n1"},
		"down and too small":  {newRegion("aa", 90, 0), down, Exceeded, "does not fit; no data from n1"},
		"all down":            {newRegion("aa", 90, 0), func(r *region) { clear(r.reports) }, Unknown, "not known yet; no data from n0 and n1"},
		"older":               {newRegion("aa", 10, 0), func(r *region) { r.reports[0].WorkingSet = nil }, Unknown, "not known yet; no data from n0"},
		"emptied":             {newRegion("aa", 90, 0), func(r *region) { r.reports[0].WorkingSet = &ringmodv1.WorkingSet{} }, Exceeded, "does not fit"},
		"busy neighbor":       {newRegion("aa", 10, 0), busyNeighbor, Fits, "fits"},
		"copy all": {newRegion("aa", 10, 0), func(r *region) {
			busyNeighbor(r)
			r.reports[0].CopyAll = &ringmodv1.CopyReport{}
		}, Exceeded, "does not fit"},
	} {
		if tt.change != nil {
			tt.change(tt.region)
		}
		s := tt.region.status(t)
		c, row := s.GetRegions()[0].GetCapacity(), Rows(s, textfmt.Size)[0]
		if c.GetOutlook() != tt.want || row.Outlook != tt.words || row.Short != (len(c.GetAdvice().GetRaiseNodes()) > 0) {
			t.Errorf("%s: got %q from %v, want %v, %q", name, row.Outlook, c, tt.want, tt.words)
		}
	}
}

func TestEstimatedLossAgreesWithTheRing(t *testing.T) {
	t.Parallel()
	for _, zones := range []string{"aa", "aaa", "aaaaaa", "aabb", "aaabb", "aabbcc", "abcd"} {
		want := math.Inf(1)
		for lost := range zones {
			r := newRegion(zones, 1, 0)
			r.members[lost].State = ring.Leaving
			want = min(want, float64(r.assess(t).GetFitsBytes()))
		}
		if ratio := float64(newRegion(zones, 1, 0).assess(t).GetFitsAfterLossBytes()) / want; math.Abs(ratio-1) > 0.08 {
			t.Errorf("%s: the estimate is %.2f times the result", zones, ratio)
		}
	}
}

func TestEitherAdviceClearsTheWarning(t *testing.T) {
	t.Parallel()
	withNode := func(r *region, weight int, limit uint64) *region {
		r.add("a", weight, limit)
		return r
	}
	for name, tt := range map[string]struct {
		*region
		nodesHelp bool
	}{
		"single node": {newRegion("a", 80, 1), false},
		"two nodes":   {newRegion("aa", 80, 1), true},
		"two zones":   {newRegion("aab", 90, 3), true},
		"three zones": {newRegion("aabbcc", 180, 5), true},
		"weights":     {withNode(withNode(newRegion("a", 90, 0), 2, 200*gib), 2, 200*gib), true},
		"small disk":  {withNode(newRegion("aa", 60, 0), 1, 10*gib), false},
	} {
		a, grown := tt.assess(t).GetAdvice(), *tt.region
		for _, zone := range a.GetAddZones() {
			grown.add(zone, int(a.GetAddWeight()), a.GetAddLimitBytes())
		}
		if c := grown.assess(t); (a.GetAddNodes() > 0) != tt.nodesHelp || (c.GetOutlook() == Fits) != tt.nodesHelp {
			t.Errorf("%s: the nodes of %v lead to %v", name, a, c)
		}
		for i, m := range tt.members {
			if slices.Contains(a.GetRaiseNodes(), m.ID) {
				tt.reports[i].DiskLimit = a.GetRaiseToBytes()
			}
		}
		if c := tt.assess(t); c.GetOutlook() != Fits {
			t.Errorf("%s: the disks of %v lead to %v", name, a, c)
		}
	}
}

func TestBurstOrStepOnAnyDayDoesNotChangeTheGrowth(t *testing.T) {
	t.Parallel()
	for n := range 23 {
		for start := range n + 7 {
			for _, days := range []int{7, 100} {
				sizes := series(n, func(age float64) float64 { return 100 - age })
				for age := max(0, start-days); age < min(n, start); age++ {
					sizes[age] += 50 * gib
				}
				if got, known := weeklyGrowth(sizes); (known && got != 7*gib) || (!known && n >= settledPeriods) {
					t.Errorf("%v: got %v, %t", sizes, got/gib, known)
				}
			}
		}
	}
}

func TestNoiseAndAFinishedRolloutAreNotGrowth(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 1))
	for i := range 1000 {
		sizes := series(i%23, func(float64) float64 { return 97 + 6*random.Float64() })
		if got, known := weeklyGrowth(sizes); known && got > 10*gib {
			t.Errorf("%v: got %v", sizes, got/gib)
		}
	}
	if got, _ := weeklyGrowth(series(22, func(age float64) float64 { return 100 - 90*math.Exp2((age-21)/2) })); got > gib {
		t.Errorf("rollout: got %v", got/gib)
	}
}

func BenchmarkAssess(b *testing.B) {
	for _, nodes := range []int{3, 30} {
		for _, usedPerNode := range []int{10, 40} {
			r := newRegion(string(slices.Repeat([]byte("abc"), nodes/3)), float64(nodes*usedPerNode), 0)
			s, view := r.status(b), ringtest.View(b, r.members...)
			b.Run(fmt.Sprint(nodes, "/", s.GetRegions()[0].GetCapacity().GetOutlook()), func(b *testing.B) {
				for b.Loop() {
					Assess(s, view)
				}
			})
		}
	}
}

func TestCapacityDoesNotRiseWhenTheSmallestNodeIsDown(t *testing.T) {
	t.Parallel()
	r := newRegion("aaa", 30, 0)
	r.reports[2] = nil
	if c := r.status(t).GetRegions()[0].GetCapacity(); c.GetOutlook() != Unknown || c.FitsBytes != nil || c.FitsAfterLossBytes != nil {
		t.Errorf("got %v, want no sizes", c)
	}
}

// The factor, and weights in proportion to the disks, are the advice of docs/deploy/sizing.md.
func TestRegionsThatFollowTheSizingPageFit(t *testing.T) {
	t.Parallel()
	const used, factor = 100, 1.5
	uneven := newRegion("", used, 0)
	uneven.add("", 1, 40*gib)
	for range 3 {
		uneven.add("", 4, 160*gib)
	}
	regions := []*region{uneven}
	for nodes := 1; nodes <= 12; nodes++ {
		r := newRegion("", used, 0)
		for range nodes {
			r.add("", 1, uint64(factor*used*gib*2/float64(max(2, nodes-1))))
		}
		regions = append(regions, r)
	}
	for _, r := range regions {
		if c := r.status(t).GetRegions()[0].GetCapacity(); c.GetOutlook() != Fits {
			t.Errorf("%d nodes, the first with %d GiB: got %v", len(r.members), r.reports[0].GetDiskLimit()/gib, c)
		}
	}
}
