package chart

import (
	"fmt"
	"math"
)

// Dimensions of a donut, in a view box from -100 to 100.
const (
	innerRadius = 56
	outerRadius = 80
	labelRadius = 91
	segmentGap  = 0.005 // in turns
)

// Segment is a part of a donut chart.
type Segment struct {
	// Path is SVG path data. It is empty for a share of zero.
	Path string
	// LabelX and LabelY are the center of a label outside the segment.
	LabelX, LabelY string
}

// Donut returns a segment for each share, clockwise from the top. The shares are fractions of 1.
func Donut(shares []float64) []Segment {
	segments := make([]Segment, len(shares))
	start := 0.0
	for i, share := range shares {
		if share <= 0 {
			continue
		}
		gap := min(segmentGap, share/4, 1-share) / 2
		from, middle, to := start+gap, start+share/2, start+share-gap
		// Each edge is two arcs, because one arc cannot be a full circle.
		segments[i].Path = "M" + point(outerRadius, from) + arc(outerRadius, middle, 1) + arc(outerRadius, to, 1) +
			"L" + point(innerRadius, to) + arc(innerRadius, middle, 0) + arc(innerRadius, from, 0) + "Z"
		segments[i].LabelX, segments[i].LabelY = polar(labelRadius, middle)
		start += share
	}
	return segments
}

func polar(radius, turns float64) (x, y string) {
	sin, cos := math.Sincos(2 * math.Pi * turns)
	return decimal(radius*sin, 2), decimal(-radius*cos, 2)
}

func point(radius, turns float64) string {
	x, y := polar(radius, turns)
	return x + " " + y
}

func arc(radius, turns float64, sweep int) string {
	return fmt.Sprintf("A%g %[1]g 0 0 %d %s", radius, sweep, point(radius, turns))
}
