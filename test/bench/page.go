package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// render regenerates the tables that show the results in NAME.json.
func render(resultsFile string) error {
	pages, err := rendered(resultsFile)
	if err != nil {
		return err
	}
	for name, page := range pages {
		if err := writeAtomically(name, []byte(page)); err != nil {
			return err
		}
	}
	return nil
}

// rendered returns the contents of NAME.md for the results in NAME.json, keyed by file name. For the
// manual's results, it also returns the repository's README.md.
func rendered(resultsFile string) (map[string]string, error) {
	all, err := readResults(resultsFile)
	if err != nil {
		return nil, err
	}
	tables := map[string]map[string]string{strings.TrimSuffix(resultsFile, ".json") + ".md": {
		"headline": all.headlineTable(), "servers": all.serverTable(), "private": all.privateTable(), "distance": all.distanceTable(),
	}}
	if root, ok := strings.CutSuffix(filepath.ToSlash(resultsFile), "docs/reference/benchmarks.json"); ok {
		tables[root+"README.md"] = map[string]string{"figures": all.readmeTable()}
	}
	pages := map[string]string{}
	for file := range tables {
		if pages[file], err = withTables(file, tables[file]); err != nil {
			return nil, err
		}
	}
	return pages, nil
}

// withTables returns the contents of a page, with each table between the markers of its name.
func withTables(file string, tables map[string]string) (string, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}
	page := string(text)
	for name, table := range tables {
		begin, end := "<!-- begin generated "+name+" -->\n", "<!-- end generated "+name+" -->"
		before, rest, _ := strings.Cut(page, begin)
		_, after, found := strings.Cut(rest, end)
		if !found {
			return "", fmt.Errorf("%s: missing %q or %q", file, begin, end)
		}
		page = before + begin + "\n" + table + "\n" + end + after
	}
	return page, nil
}

const notMeasured = "not measured"

func tableRow(cells ...string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

func tableHeader(cells ...string) string {
	return tableRow(cells...) + strings.Repeat("|---", len(cells)) + "|\n"
}

func ratioCell(ours, base result) string {
	if ours.Seconds == 0 || base.Seconds == 0 {
		return notMeasured
	}
	return fmt.Sprintf("**%.2f** (%s ÷ %s)", ours.Seconds/base.Seconds, seconds(ours.Seconds), seconds(base.Seconds))
}

// readmeTable shows the headline durations in whole seconds, for a cold and a warm cache.
func (all results) readmeTable() string {
	var table strings.Builder
	table.WriteString(tableHeader("Command", "Directly", "One server", "Six nodes and two gateways behind nginx"))
	for _, row := range []struct {
		command command
		label   string
	}{{goBuild, "`go build ./...`"}, {goTidy, "`go mod tidy`"}, {goInstall, "`go install` of the tool"}, {goDownload, "`go mod download`"}} {
		duration := func(cache setup, s side) string {
			return fmt.Sprintf("%.0f s", all[headlineName(scenario{cache, s, row.command})].Seconds)
		}
		pair := func(s side) string { return duration(coldFar, s) + ", " + duration(warmLocal, s) }
		table.WriteString(tableRow(row.label, duration(coldFar, directSide), pair(ringmodSide), pair(balancedSide)))
	}
	return table.String()
}

// serverTable compares the servers for a go mod download of restic.
func (all results) serverTable() string {
	var table strings.Builder
	table.WriteString(tableHeader("Server", "Cold cache", "Warm cache", "Module requests", "Module data", "Checksum database requests"))
	for _, s := range []side{directSide, nginxSide, goproxySide, ringmodSide} {
		cold := all[scenario{coldFar, s, goDownload}.name(restic)]
		warm := ""
		if s.name != directSide.name {
			warm = seconds(all[scenario{warmLocal, s, goDownload}.name(restic)].Seconds)
		}
		table.WriteString(tableRow(s.name, seconds(cold.Seconds), warm,
			strconv.Itoa(cold.ModuleRequests), fmt.Sprintf("%.0f MB", cold.ModuleMB), strconv.Itoa(cold.SumDBRequests)))
	}
	return table.String()
}

func seconds(s float64) string {
	if s == 0 {
		return notMeasured
	}
	if s < 100 {
		return fmt.Sprintf("%.1f s", s)
	}
	return fmt.Sprintf("%.0f s", s)
}
