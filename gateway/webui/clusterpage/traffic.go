package clusterpage

import (
	"math"
	"time"

	"github.com/ringmod/ringmod/gateway/webui/chart"
	"github.com/ringmod/ringmod/gateway/webui/history"
)

const (
	pointsPerChart = 90
	// currentSpan is the time that the values in the legends cover.
	currentSpan = time.Minute
)

type timeRange struct {
	Name, Label string
	span        time.Duration
}

// timeRanges returns the choices for the charts. The first is the default.
func timeRanges() []timeRange {
	return []timeRange{{"15m", "15 minutes", 15 * time.Minute}, {"1h", "1 hour", time.Hour}, {"6h", "6 hours", history.Retention}}
}

func findRange(name string) (timeRange, bool) {
	for _, r := range timeRanges() {
		if name == "" || name == r.Name {
			return r, true
		}
	}
	return timeRange{}, false
}

type traffic struct {
	Ranges   []timeRange
	Selected timeRange
	// Shortened is set if the gateway started so recently that the charts show less than Selected.
	Shortened bool
	Charts    []figure
}

type figure struct {
	chart.Plot

	Title, Highest string
	// Empty explains why there is nothing to draw.
	Empty  string
	Series []series
}

type series struct {
	chart.Path

	Name, Class, Current string
}

// metric selects a series from the history.
type metric struct {
	name, class string
	value       func(history.Point) float64
}

func newTraffic(h *history.History, selected timeRange) traffic {
	total, _ := h.Total(selected.span)
	span := chart.Span(total.End.Sub(total.Start), selected.span)
	points := h.Points(span, span/pointsPerChart)
	current, sampled := h.Total(currentSpan)

	draw := func(title string, unit chart.Unit, metrics ...metric) figure {
		values := make([][]chart.Point, len(metrics))
		for i, m := range metrics {
			for _, p := range points {
				values[i] = append(values[i], chart.Point{Age: points[len(points)-1].End.Sub(p.End), Value: m.value(p)})
			}
		}
		f := figure{Plot: chart.NewPlot(unit, span, values...), Title: title}
		f.Highest = unit.Format(f.Peak)
		for i, m := range metrics {
			now := math.NaN()
			if sampled {
				now = m.value(current)
			}
			f.Series = append(f.Series, series{Path: f.Paths[i], Name: m.name, Class: m.class, Current: unit.Format(now)})
		}
		switch {
		case !sampled:
			f.Empty = "Waiting for the first sample"
		case total.Requests == 0:
			f.Empty = "No requests in this period"
		case math.IsNaN(f.Peak):
			f.Empty = "No data in this period"
		}
		return f
	}
	return traffic{Ranges: timeRanges(), Selected: selected, Shortened: span < selected.span, Charts: []figure{
		draw("Requests per second", chart.Rate,
			metric{"All", "color-0 filled", func(p history.Point) float64 { return p.Requests }},
			metric{"Errors (5xx)", "errors dashed", func(p history.Point) float64 { return p.Errors }}),
		draw("Cache hit ratio", chart.Ratio,
			metric{"Hits", "color-2 filled", func(p history.Point) float64 { return p.HitRatio }}),
		draw("Latency (log scale)", chart.Seconds,
			metric{"p50", "color-0", func(p history.Point) float64 { return p.P50 }},
			metric{"p99", "color-1 dashed", func(p history.Point) float64 { return p.P99 }}),
	}}
}
