// Package capacity decides whether the modules that a region uses fit on its disks, and what to add
// if they do not. It does no I/O and reads no clock.
//
// A shortage on any one node is a shortage of the region, so it can be proved from few reports and
// without history. That the modules fit is known only from all reports and a week of history.
package capacity

import (
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// The outlooks, from best to worst.
const (
	Fits          = ringmodv1.CapacityOutlook_CAPACITY_OUTLOOK_FITS
	Unknown       = ringmodv1.CapacityOutlook_CAPACITY_OUTLOOK_UNKNOWN
	Low           = ringmodv1.CapacityOutlook_CAPACITY_OUTLOOK_LOW
	NeedsAllNodes = ringmodv1.CapacityOutlook_CAPACITY_OUTLOOK_NEEDS_ALL_NODES
	Exceeded      = ringmodv1.CapacityOutlook_CAPACITY_OUTLOOK_EXCEEDED
)

const (
	week = 7 * 24 * time.Hour

	usable        = 0.85 // the part of a disk limit that an eviction pass leaves (lowWatermark in internal/store)
	warningMargin = 1.1  // covers errors of sampling, and growth that is not known yet
	warningWeeks  = 2
	forecastWeeks = 52
)

// demand is the size of a working set and its weekly growth, which is not negative.
type demand struct{ bytes, growth float64 }

// node is a node whose disk limit is known.
type node struct {
	ring.Member
	share

	limit    float64
	retained demand
}

// room returns the bytes that are available to the working set.
func (n node) room() float64 { return max(0, usable*n.limit-n.retained.bytes) }

// weeklyGrowth returns how fast the room fills up after the loss of another node.
func (n node) weeklyGrowth(d demand) float64 { return n.afterLoss*d.growth + n.retained.growth }

// Assess sets the capacity of each region in r from the reports in r.
func Assess(r *ringmodv1.StatusResponse, view *ring.View) {
	AssessReported(r, view)
	for _, g := range r.GetRegions() {
		if c := g.GetCapacity(); len(c.GetUnknown()) > 0 && c.GetOutlook() == Unknown { // a missing node may be the smallest
			c.FitsBytes, c.FitsAfterLossBytes, c.TimeLeft = nil, nil, nil
		}
	}
}

// AssessReported is like Assess, but always sets what fits on the nodes that have a report.
func AssessReported(r *ringmodv1.StatusResponse, view *ring.View) {
	reports := make(map[string]*ringmodv1.MemberReport)
	for _, m := range r.GetMembers() {
		reports[m.GetMember().GetId()] = m.GetReport()
	}
	for _, g := range r.GetRegions() {
		g.Capacity = assessRegion(view, g.GetRegion(), workingSet(r, g.GetRegion()), reports)
	}
}

// workingSet returns the largest set that a region's nodes report, because a node can only lack uses.
// With --copy all, those of other regions count too. Their overlap is unknown, but usually large.
func workingSet(r *ringmodv1.StatusResponse, region string) (largest *ringmodv1.WorkingSet) {
	copiesAll := slices.ContainsFunc(r.GetMembers(), func(m *ringmodv1.MemberStatus) bool {
		return m.GetMember().GetRegion() == region && m.GetReport().GetCopyAll() != nil
	})
	for _, m := range r.GetMembers() {
		set := m.GetReport().GetWorkingSet()
		counts := copiesAll || m.GetMember().GetRegion() == region
		if counts && (largest == nil || set.GetBytes() > largest.GetBytes()) {
			largest = set
		}
	}
	return largest
}

func assessRegion(view *ring.View, region string, set *ringmodv1.WorkingSet, reports map[string]*ringmodv1.MemberReport) *ringmodv1.Capacity {
	c := &ringmodv1.Capacity{Outlook: Unknown, UsedBytes: set.GetBytes()}
	if set != nil {
		c.History = durationpb.New(set.GetHistory().AsDuration())
	}
	if growth, known := weeklyGrowth(set.GetWeeklyBytes()); known {
		c.WeeklyGrowthBytes = new(int64(growth))
	}
	var nodes []node
	for _, i := range placed(view, region) {
		m := view.Member(i)
		report := reports[m.ID]
		if report.GetDiskLimit() == 0 || report.GetWorkingSet() == nil {
			c.Unknown = append(c.Unknown, m.ID)
		}
		if limit, kept := report.GetDiskLimit(), report.GetRetained(); limit > 0 {
			nodes = append(nodes, node{Member: m, limit: float64(limit), retained: demand{float64(kept.GetBytes()), float64(kept.GetWeeklyGrowthBytes())}})
			c.RetainedBytes += kept.GetBytes()
		}
	}
	if len(nodes) == 0 {
		return c
	}
	setShares(nodes, view, region)
	d, size := demand{float64(c.GetUsedBytes()), float64(max(0, c.GetWeeklyGrowthBytes()))}, view.Next().Size(region)
	compare(c, nodes, d)
	if size == 1 {
		c.FitsAfterLossBytes = nil
	}
	if c.GetOutlook() >= Low {
		if c.WeeklyGrowthBytes == nil {
			d.growth = assumedGrowth(d.bytes, set.GetWeeklyBytes())
		}
		c.Advice = largerDisks(nodes, d)
		if len(nodes) == size {
			addNodes(c.GetAdvice(), view.Spec(), nodes, d)
		}
	}
	return c
}

// compare sets what fits, the time left and the outlook.
func compare(c *ringmodv1.Capacity, nodes []node, d demand) {
	fits, fitsAfterLoss, weeks := float64(math.MaxInt64), float64(math.MaxInt64), math.Inf(1)
	for _, n := range nodes {
		fits, fitsAfterLoss = min(fits, n.room()/n.now), min(fitsAfterLoss, n.room()/n.afterLoss)
		if growth := n.weeklyGrowth(d); growth > 0 {
			weeks = min(weeks, (n.room()-n.afterLoss*d.bytes)/growth)
		}
	}
	c.FitsBytes, c.FitsAfterLossBytes = new(uint64(fits)), new(uint64(fitsAfterLoss))
	if d.bytes < fitsAfterLoss && weeks <= forecastWeeks {
		c.TimeLeft = durationpb.New(max(24*time.Hour, time.Duration(weeks*float64(week)).Truncate(24*time.Hour)))
	}
	switch {
	case d.bytes > fits:
		c.Outlook = Exceeded
	case d.bytes > fitsAfterLoss:
		c.Outlook = NeedsAllNodes
	case warningMargin*d.bytes > fitsAfterLoss, weeks < warningWeeks:
		c.Outlook = Low
	case len(c.GetUnknown()) == 0 && c.GetHistory().AsDuration() >= week:
		c.Outlook = Fits
	}
}
