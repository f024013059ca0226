package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// render regenerates the chart NAME.svg and the tables in NAME.md from the results file NAME.json.
func render(resultsFile string) error {
	files, err := rendered(resultsFile)
	if err != nil {
		return err
	}
	for name, text := range files {
		if err := writeAtomically(name, []byte(text)); err != nil {
			return err
		}
	}
	return nil
}

// rendered returns the contents of NAME.svg and NAME.md for the results in NAME.json, by file name.
func rendered(resultsFile string) (map[string]string, error) {
	all, err := readResults(resultsFile)
	if err != nil {
		return nil, err
	}
	base := strings.TrimSuffix(resultsFile, ".json")
	text, err := os.ReadFile(base + ".md")
	if err != nil {
		return nil, err
	}
	page := string(text)
	tables := map[string]string{"ratios": all.ratioTable(), "memory": all.memoryTable(), "requests": all.requestTable(), "regions": all.regionTable()}
	if _, ok := all[dailyTasks[0].name(directSide, clientCPUs[0])]; ok {
		tables["daily"] = all.dailyTable()
	}
	if all[headlineName(headlineTasks[0].baseline())].Seconds > 0 {
		tables["headline"] = all.headlineTable()
	}
	if len(all.privateSets()) > 0 {
		tables["private"] = all.privateTable()
	}
	for name, table := range tables {
		begin, end := "<!-- begin generated "+name+" -->\n", "<!-- end generated "+name+" -->"
		before, rest, _ := strings.Cut(page, begin)
		_, after, found := strings.Cut(rest, end)
		if !found {
			return nil, fmt.Errorf("%s.md: missing %q or %q", base, begin, end)
		}
		page = before + begin + "\n" + table + "\n" + end + after
	}
	return map[string]string{base + ".md": page, base + ".svg": all.chart()}, nil
}

const notMeasured = "not measured"

func tableRow(cells ...string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

func tableHeader(cells ...string) string {
	return tableRow(cells...) + strings.Repeat("|---", len(cells)) + "|\n"
}

// perProject returns label followed by one cell for each project.
func perProject(label string, cell func(workload) string) []string {
	cells := []string{label}
	for _, w := range projects {
		cells = append(cells, cell(w))
	}
	return cells
}

func (all results) ratioTable() string {
	var table strings.Builder
	table.WriteString(tableHeader(perProject("Relative duration (lower is better)", workload.title)...))
	for _, c := range ratioSpecs {
		table.WriteString(tableRow(perProject(c.label, func(w workload) string {
			return ratioCell(all[c.ours.name(w)], all[c.base.name(w)])
		})...))
	}
	return table.String()
}

func ratioCell(ours, base result) string {
	if ours.Seconds == 0 || base.Seconds == 0 {
		return notMeasured
	}
	return fmt.Sprintf("**%.2f** (%s ÷ %s)", ours.Seconds/base.Seconds, seconds(ours.Seconds), seconds(base.Seconds))
}

func (all results) memoryTable() string {
	megabytes := func(peak float64) string {
		if peak == 0 {
			return notMeasured
		}
		return fmt.Sprintf("%.0f MB", peak)
	}
	var table strings.Builder
	table.WriteString(tableHeader("Workload", "Peak memory"))
	for _, w := range projects {
		peak := 0.0
		for _, s := range scenarios {
			if s.command.ringmod {
				peak = max(peak, all[s.name(w)].ClientPeakMB)
			}
		}
		table.WriteString(tableRow(w.title()+", highest of all scenarios", megabytes(peak)))
	}
	table.WriteString(tableRow("One generated module of 500 MB", megabytes(all[largeName].ClientPeakMB)))
	return table.String()
}

func (all results) requestTable() string {
	var table strings.Builder
	table.WriteString(tableHeader("Project", "Command", "Server", "Module requests", "Module data", "Checksum database requests"))
	for _, w := range projects {
		for _, c := range []command{goDownload, ringmodDownload, goBuild, goTidy} {
			for _, s := range []side{directSide, nginxSide, goproxySide, ringmodSide, clusterSide} {
				if r, ok := all[scenario{coldFar, s, c}.name(w)]; ok {
					table.WriteString(tableRow(w.title(), "`"+c.String()+"`", s.name,
						strconv.Itoa(r.ModuleRequests), fmt.Sprintf("%.0f MB", r.ModuleMB), strconv.Itoa(r.SumDBRequests)))
				}
			}
		}
	}
	return table.String()
}

func seconds(s float64) string {
	if s < 100 {
		return fmt.Sprintf("%.1f s", s)
	}
	return fmt.Sprintf("%.0f s", s)
}
