package chart

import (
	"math"
	"strconv"
)

// Unit determines a chart's vertical axis and the format of its values.
type Unit int

const (
	// Rate is events per second, on a linear axis from zero.
	Rate Unit = iota
	// Ratio is a fraction, on an axis from 0% to 100%.
	Ratio
	// Seconds is a duration, on a logarithmic axis.
	Seconds
)

// Format returns v with its unit, or a dash if v is NaN.
func (u Unit) Format(v float64) string {
	switch {
	case math.IsNaN(v):
		return "–"
	case u == Ratio && v > 0.999 && v < 1:
		return "99.9%" // rounding up would hide the misses
	case u == Ratio:
		return decimal(v*100, 1) + "%"
	case u == Seconds && v < 0.9995:
		return significant(v*1000) + " ms"
	case u == Seconds:
		return significant(v) + " s"
	case v >= 999.5:
		return significant(v/1000) + "k/s"
	default:
		return significant(v) + "/s"
	}
}

// significant rounds to three digits, or to two below 10.
func significant(v float64) string {
	switch {
	case v <= 0 || v >= 100:
		return decimal(v, 0)
	case v >= 1:
		return decimal(v, 1)
	default:
		return decimal(v, 1-int(math.Floor(math.Log10(v))))
	}
}

// decimal rounds to a number of places, and omits trailing zeros.
func decimal(v float64, places int) string {
	shift := math.Pow10(places)
	return strconv.FormatFloat(math.Round(v*shift)/shift, 'f', -1, 64)
}

// maxIntervals is the most intervals between ticks that a vertical axis has.
const maxIntervals = 4

// scale is a vertical axis.
type scale struct {
	ticks []float64 // ascending; the first and last are the ends of the axis
	log   bool
}

// scale returns an axis with round ticks that covers low to high. Without data, high is zero.
func (u Unit) scale(low, high float64) scale {
	switch u {
	case Ratio:
		return linearScale(0.25, 1)
	case Seconds:
		if high <= 0 {
			low, high = 0.001, 1
		}
		return logScale(low, high)
	default:
		high = max(high, 1)
		magnitude := math.Pow10(int(math.Floor(math.Log10(high / maxIntervals))))
		for _, factor := range []float64{1, 2, 5} {
			if factor*magnitude*maxIntervals >= high {
				return linearScale(factor*magnitude, high)
			}
		}
		return linearScale(10*magnitude, high)
	}
}

func linearScale(step, high float64) scale {
	var s scale
	for i := range int(math.Ceil(high/step)) + 1 {
		s.ticks = append(s.ticks, float64(i)*step)
	}
	return s
}

func logScale(low, high float64) scale {
	first := int(math.Floor(math.Log10(max(low, 1e-6))))
	last := max(int(math.Ceil(math.Log10(high))), first+2)
	stride := (last - first + maxIntervals - 1) / maxIntervals
	s := scale{log: true}
	for e := first; e < last+stride; e += stride {
		s.ticks = append(s.ticks, math.Pow10(e))
	}
	return s
}

// y returns the distance of v from the top of the axis, in percent.
func (s scale) y(v float64) float64 {
	low, high := s.ticks[0], s.ticks[len(s.ticks)-1]
	v = min(max(v, low), high)
	if s.log {
		v, low, high = math.Log(v), math.Log(low), math.Log(high)
	}
	return 100 * (high - v) / (high - low)
}
