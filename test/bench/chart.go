package main

import (
	"fmt"
	"strings"
)

// Dimensions of the chart in pixels.
const (
	chartMargin = 20
	chartHeader = 44 // space for the title
	panelWidth  = 428
	panelHeader = 46
	labelWidth  = 140
	barLength   = 210 // length of a panel's longest bar
	barPitch    = 26
	barHeight   = 18
)

// bar describes one horizontal bar in a panel of the benchmark chart.
type bar struct {
	label, color string
	server       side
	command      command
}

var bars = []bar{
	{"direct + go", "#9aa4af", directSide, goDownload},
	{"nginx + go", "#9aa4af", nginxSide, goDownload},
	{"goproxy + go", "#9aa4af", goproxySide, goDownload},
	{"ringmod + go", "#54aeff", ringmodSide, goDownload},
	{"ringmod download", "#0550ae", ringmodSide, ringmodDownload},
}

// chart returns an SVG bar chart with two panels for each project, one for a cold cache and one for
// a warm cache. Its background is opaque, so that it is readable on light and dark pages.
func (all results) chart() string {
	var panels strings.Builder
	y := chartHeader
	for _, row := range []struct {
		title string
		setup setup
		bars  []bar
	}{
		{"cold cache, upstream at 200 ms", coldFar, bars},
		{"warm cache on loopback", warmLocal, bars[1:]}, // omits "direct + go", which has no cache to warm
	} {
		for i, w := range projects {
			fmt.Fprintf(&panels, "<g transform=\"translate(%d %d)\">\n", chartMargin+i*panelWidth, y)
			fmt.Fprintf(&panels, "<text y=\"32\"><tspan font-weight=\"bold\">%s</tspan>: %s</text>\n", w.title(), row.title)
			panels.WriteString(all.panel(w, row.setup, row.bars) + "</g>\n")
		}
		y += panelHeader + len(row.bars)*barPitch
	}
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" width="%[1]d" height="%[2]d" viewBox="0 0 %[1]d %[2]d" role="img" font-family="Helvetica, Arial, sans-serif" font-size="14" fill="#1f2328">
<title>%[3]s</title>
<rect width="100%%" height="100%%" rx="8" fill="#fff" stroke="#d0d7de"/>
<text x="%[4]d" y="34" font-size="17" font-weight="bold">%[3]s</text>
%[5]s</svg>
`, 2*chartMargin+len(projects)*panelWidth, y+chartMargin, "Time to fill an empty module cache (shorter is better)", chartMargin, panels.String())
}

// panel returns SVG elements that draw the bars. Their lengths are proportional to the durations.
func (all results) panel(w workload, s setup, bars []bar) string {
	duration := func(b bar) float64 { return all[scenario{s, b.server, b.command}.name(w)].Seconds }
	longest := 0.0
	for _, b := range bars {
		longest = max(longest, duration(b))
	}
	var svg strings.Builder
	for i, b := range bars {
		length, value := 0, notMeasured
		if d := duration(b); d > 0 {
			length, value = int(barLength*d/longest), seconds(d)
		}
		top := panelHeader + i*barPitch
		baseline := top + barHeight - 4
		fmt.Fprintf(&svg, `<text y="%d">%s</text>`, baseline, b.label)
		fmt.Fprintf(&svg, `<rect x="%d" y="%d" width="%d" height="%d" rx="2" fill="%s"/>`, labelWidth, top, length, barHeight, b.color)
		fmt.Fprintf(&svg, "<text x=\"%d\" y=\"%d\">%s</text>\n", labelWidth+length+6, baseline, value)
	}
	return svg.String()
}
