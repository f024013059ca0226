package chart

import (
	"math"
	"slices"
	"testing"
	"time"
)

func TestAxesHaveRoundTicks(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		unit      Unit
		low, high float64
		want      []string
	}{
		{Rate, 0, 0, []string{"0/s", "0.5/s", "1/s"}},
		{Rate, 3, 17, []string{"0/s", "5/s", "10/s", "15/s", "20/s"}},
		{Rate, 0, 23000, []string{"0/s", "10k/s", "20k/s", "30k/s"}},
		{Ratio, .9, .95, []string{"0%", "25%", "50%", "75%", "100%"}},
		{Seconds, math.NaN(), math.NaN(), []string{"1 ms", "10 ms", "100 ms", "1 s"}},
		{Seconds, .001, .001, []string{"1 ms", "10 ms", "100 ms"}},
		{Seconds, .00005, 60, []string{"0.01 ms", "1 ms", "100 ms", "10 s", "1000 s"}},
	} {
		var got []string
		for _, tick := range NewPlot(c.unit, time.Minute, []Point{{Value: c.low}, {Value: c.high}}).Y {
			got = append(got, tick.Label)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("ticks for %v to %v = %q, want %q", c.low, c.high, got, c.want)
		}
	}
}

func TestAxesCoverTheirValues(t *testing.T) {
	t.Parallel()
	for high := 1e-5; high < 1e7; high *= 1.17 {
		for _, unit := range []Unit{Rate, Seconds} {
			ticks := unit.scale(high/7, high).ticks
			if n := len(ticks); n < 3 || n > maxIntervals+1 || ticks[0] > high/7 || ticks[n-1] < high {
				t.Errorf("unit %d: ticks up to %v = %v", unit, high, ticks)
			}
		}
	}
}

func TestMissingValuesLeaveGaps(t *testing.T) {
	t.Parallel()
	const s = time.Second
	got := NewPlot(Ratio, 100*s, []Point{{90 * s, 0}, {80 * s, 1}, {50 * s, math.NaN()}, {0, .5}}).Paths[0]
	if want := (Path{Line: "M10.0 100.0L20.0 0.0", Area: "M10.0 100.0L20.0 0.0V100H10.0Z", Dots: "M100.0 50.0h0"}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestSpanGrowsWithTheHistory(t *testing.T) {
	t.Parallel()
	for d, want := range map[time.Duration]time.Duration{0: time.Minute, 70 * time.Second: 3 * time.Minute, 61 * time.Minute: time.Hour} {
		if got := Span(d, time.Hour); got != want {
			t.Errorf("Span(%v) = %v, want %v", d, got, want)
		}
	}
}

func TestDonutLabelsTheMiddleOfEachSegment(t *testing.T) {
	t.Parallel()
	s := Donut([]float64{.5, 0, .5})
	if s[0].LabelX != "91" || s[1].Path != "" || s[2].LabelX != "-91" {
		t.Errorf("got %+v", s)
	}
}
