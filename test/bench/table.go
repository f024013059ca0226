package main

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
)

// spread is the minimum, median and maximum of a set of runs.
type spread struct{ min, median, max float64 }

// spreadOf returns the spread of values, or NaNs if there are none. For an even count, the median
// is the mean of the two middle values.
func spreadOf(values []float64) spread {
	n := len(values)
	if n == 0 {
		return spread{math.NaN(), math.NaN(), math.NaN()}
	}
	s := slices.Sorted(slices.Values(values))
	return spread{s[0], (s[(n-1)/2] + s[n/2]) / 2, s[n-1]}
}

// String returns "min/median/max", rounded for display, or "-" if nothing was measured or the
// values are ratios to zero.
func (s spread) String() string {
	if math.IsNaN(s.median) || math.IsInf(s.median, 0) {
		return "-"
	}
	return number(s.min) + "/" + number(s.median) + "/" + number(s.max)
}

func number(v float64) string {
	if math.Abs(v) >= 10000 {
		return strconv.FormatFloat(v/1000, 'f', 1, 64) + "k"
	}
	if math.Abs(v) >= 100 {
		return strconv.FormatFloat(v, 'f', 0, 64)
	}
	return strconv.FormatFloat(v, 'g', 3, 64)
}

// column returns the spread of the ith metric for each side, and the spread of the ratio ours/base
// across the pairs of runs.
func (c *comparison) column(i int) (base, ours, ratio spread) {
	var baseValues, ourValues, ratios []float64
	for _, p := range c.pairs {
		baseValues, ourValues = append(baseValues, p.base[i]), append(ourValues, p.ours[i])
		ratios = append(ratios, p.ours[i]/p.base[i])
	}
	return spreadOf(baseValues), spreadOf(ourValues), spreadOf(ratios)
}

// goal formats the metric's goal, or returns "" if it has none.
func (m metric) goal() string {
	switch {
	case m.atLeast > 0:
		return fmt.Sprintf(">= %.2f", m.atLeast)
	case m.atMost > 0:
		return fmt.Sprintf("<= %.2f", m.atMost)
	case m.mustBeZero:
		return "= 0"
	case m.ceiling > 0:
		return "<= " + number(m.ceiling) + " " + m.unit
	}
	return ""
}

// verdict returns "PASS" or "MISS", or "" if the metric has no goal. A NaN value is a MISS.
func (m metric) verdict(ours, ratio spread) string {
	low, high := ratio.median, ratio.median
	if m.strict {
		low, high = ratio.min, ratio.max
	}
	switch {
	case m.goal() == "":
		return ""
	case m.atLeast > 0 && low >= m.atLeast, m.atMost > 0 && high <= m.atMost, m.ceiling > 0 && ours.max <= m.ceiling, m.mustBeZero && ours.max == 0:
		return "PASS"
	}
	return "MISS"
}

// printComparisons prints the results as a table, with a new header whenever the compared servers
// change, and reports whether a goal was missed. It omits comparisons without a completed pair of
// runs.
func printComparisons(w io.Writer, row string, comparisons []comparison) (missed bool) {
	comparisons = slices.DeleteFunc(comparisons, func(c comparison) bool { return len(c.pairs) == 0 })
	if len(comparisons) == 0 {
		return false
	}
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for i, c := range comparisons {
		if i == 0 || c.base != comparisons[i-1].base || c.ours != comparisons[i-1].ours {
			fmt.Fprintf(tw, "\n%s\tunit\t%s\t%s\tratio\tgoal\t\tother work\n", strings.ToUpper(row), c.base, c.ours)
		}
		other := 0.0
		for _, p := range c.pairs {
			other = max(other, p.otherWork)
		}
		for i, m := range c.metrics {
			base, ours, ratio := c.column(i)
			verdict := m.verdict(ours, ratio)
			missed = missed || verdict == "MISS"
			fmt.Fprintf(tw, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%.0f%%\n", m.name, m.unit, base, ours, ratio, m.goal(), verdict, 100*other)
		}
	}
	tw.Flush() //nolint:errcheck // there is nowhere to report a failed write
	return missed
}
