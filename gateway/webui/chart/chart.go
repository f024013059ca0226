// Package chart computes the geometry of SVG time series, bar and donut charts.
//
// Time series use percentages of the plot area, so that a chart fits any width without scaling its text.
package chart

import (
	"fmt"
	"math"
	"strings"
	"time"
)

// Point is a value in the past. NaN leaves a gap.
type Point struct {
	Age   time.Duration
	Value float64
}

// Tick is a label on an axis.
type Tick struct {
	// Position is a percentage from the left or top, such as "25%".
	Position string
	Label    string
}

// Path is the SVG path data of a series in a 100 by 100 view box.
type Path struct {
	Line string
	// Area is the region below Line.
	Area string
	// Dots are the points without neighbors, as lines of length zero.
	Dots string
}

// Plot is a time series chart.
type Plot struct {
	X, Y  []Tick
	Paths []Path // one for each series
	// Peak is the highest value, or NaN if there is none.
	Peak float64
}

// timeIntervals is the number of intervals between ticks on the time axis.
const timeIntervals = 3

// Span returns the shortest time axis with round ticks that shows d, but at most limit.
func Span(d, limit time.Duration) time.Duration {
	for _, minutes := range []int{1, 3, 6, 15, 30, 60, 180} {
		if span := time.Duration(minutes) * time.Minute; span >= d {
			return min(span, limit)
		}
	}
	return limit
}

// NewPlot plots the last span of each series. Points must be ordered oldest first.
func NewPlot(unit Unit, span time.Duration, series ...[]Point) Plot {
	p := Plot{Peak: math.NaN()}
	low, high := math.Inf(1), 0.0
	for _, points := range series {
		for _, point := range points {
			if !math.IsNaN(point.Value) {
				low, high = min(low, point.Value), max(high, point.Value)
				p.Peak = high
			}
		}
	}
	s := unit.scale(low, high)
	for _, v := range s.ticks {
		p.Y = append(p.Y, Tick{decimal(s.y(v), 2) + "%", unit.Format(v)})
	}
	for i := range timeIntervals + 1 {
		age := span / timeIntervals * time.Duration(timeIntervals-i)
		p.X = append(p.X, Tick{decimal(x(age, span), 2) + "%", ageLabel(age, span)})
	}
	for _, points := range series {
		p.Paths = append(p.Paths, path(points, span, s))
	}
	return p
}

func x(age, span time.Duration) float64 { return max(0, 100-100*age.Seconds()/span.Seconds()) }

func ageLabel(age, span time.Duration) string {
	switch {
	case age == 0:
		return "now"
	case span <= time.Minute:
		return fmt.Sprintf("−%.0f s", age.Seconds())
	case span <= time.Hour:
		return fmt.Sprintf("−%.0f min", age.Minutes())
	default:
		return fmt.Sprintf("−%.0f h", age.Hours())
	}
}

func path(points []Point, span time.Duration, s scale) Path {
	var line, area, dots strings.Builder
	for len(points) > 0 {
		var run []string
		for _, p := range points {
			if math.IsNaN(p.Value) {
				break
			}
			run = append(run, fmt.Sprintf("%.1f %.1f", x(p.Age, span), s.y(p.Value)))
		}
		switch joined := strings.Join(run, "L"); {
		case len(run) == 1:
			fmt.Fprintf(&dots, "M%sh0", joined)
		case len(run) > 1:
			fmt.Fprintf(&line, "M%s", joined)
			fmt.Fprintf(&area, "M%sV100H%.1fZ", joined, x(points[0].Age, span))
		}
		points = points[max(1, len(run)):]
	}
	return Path{Line: line.String(), Area: area.String(), Dots: dots.String()}
}
