package chart

import "math"

// ByteAxis is the vertical axis of a bar chart, with ticks that are round in binary units.
type ByteAxis struct {
	Ticks []Tick
	scale scale
}

// NewByteAxis returns an axis from zero to at least high.
func NewByteAxis(high uint64, format func(uint64) string) ByteAxis {
	unit := math.Pow(1024, math.Floor(math.Log2(float64(max(1, high/maxIntervals)))/10))
	a := ByteAxis{scale: Rate.scale(0, max(maxIntervals, float64(high)/unit))}
	for i := range a.scale.ticks {
		a.scale.ticks[i] *= unit
	}
	for _, v := range a.scale.ticks {
		a.Ticks = append(a.Ticks, Tick{decimal(a.scale.y(v), 2) + "%", format(uint64(v))})
	}
	return a
}

// Bar is a rectangle, in percentages of the plot area.
type Bar struct{ X, Y, Width, Height string }

// Bar returns the part between two values of bar i out of n.
func (a ByteAxis) Bar(i, n int, from, to uint64) Bar {
	const gap = 0.24 // of each slot
	percent := func(v float64) string { return decimal(v, 2) + "%" }
	slot, top := 100/float64(n), a.scale.y(float64(to))
	return Bar{percent((float64(i) + gap/2) * slot), percent(top), percent((1 - gap) * slot), percent(a.scale.y(float64(from)) - top)}
}
