package clusterpage

import (
	"slices"

	"github.com/ringmod/ringmod/gateway/webui/chart"
	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/internal/cluster/capacity"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// chartDays is the number of bars for which the chart has room.
const chartDays = 30

// savings is the whole cluster's daily traffic.
type savings struct {
	Total day
	Days  []day // newest first
	Axis  chart.ByteAxis
}

type day struct {
	*ringmodv1.TrafficDay

	Saved                 uint64
	Lacks                 string
	UpstreamBar, SavedBar chart.Bar
}

func newDay(d *ringmodv1.TrafficDay) day {
	return day{TrafficDay: d, Saved: capacity.Saved(d), Lacks: textfmt.List(d.GetMissing())}
}

// newSavings returns nil if the traffic is unknown.
func newSavings(t *ringmodv1.Traffic) *savings {
	if t == nil {
		return nil
	}
	var high uint64
	for _, d := range t.GetDays() {
		high = max(high, d.GetServedBytes(), d.GetUpstreamBytes())
	}
	s := &savings{Total: newDay(capacity.TotalTraffic(t)), Axis: chart.NewByteAxis(high, page.Size)}
	for _, reported := range slices.Backward(t.GetDays()) {
		d, slot, fetched := newDay(reported), chartDays-1-len(s.Days), reported.GetUpstreamBytes()
		d.UpstreamBar, d.SavedBar = s.Axis.Bar(slot, chartDays, 0, fetched), s.Axis.Bar(slot, chartDays, fetched, fetched+d.Saved)
		s.Days = append(s.Days, d)
	}
	return s
}
