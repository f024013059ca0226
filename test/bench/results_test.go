package main

import (
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"
)

const committedResults = "../../docs/reference/benchmarks.json"

func TestBenchmarkPageMatchesTheCommittedResults(t *testing.T) {
	t.Parallel()
	pages, err := rendered(committedResults)
	if err != nil {
		t.Fatal(err)
	}
	for file, want := range pages {
		if got, err := os.ReadFile(file); err != nil || string(got) != want {
			t.Errorf("%s is out of date (error: %v); run go run ./test/bench -render -results docs/reference/benchmarks.json", file, err)
		}
		if strings.Contains(want, "| "+notMeasured) {
			t.Errorf("a result that %s shows is missing", file)
		}
	}
}

func TestEveryReportedRatioComparesTwoDefinedScenarios(t *testing.T) {
	t.Parallel()
	for _, c := range ratioSpecs {
		for _, s := range []scenario{c.ours, c.base} {
			if !slices.ContainsFunc(scenarios, func(have scenario) bool { return have.name(prom) == s.name(prom) }) {
				t.Errorf("no scenario %s", s.name(prom))
			}
		}
	}
}

func TestStoreResultReplacesOnlyTheNamedEntry(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "results.json")
	for i, name := range []string{"a", "b", "a"} {
		if err := storeResult(file, name, result{Seconds: float64(i + 1)}); err != nil {
			t.Fatal(err)
		}
	}
	want := results{"a": {Seconds: 3}, "b": {Seconds: 2}}
	if got, err := readResults(file); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

func TestSlowDownloadOrHighMemoryUseIsReportedAsAMissedGoal(t *testing.T) {
	t.Parallel()
	const ours = "prom/cold/cluster/ringmod-download"
	for _, tt := range []struct {
		r      result
		missed bool
	}{
		{result{Seconds: 9, ClientPeakMB: 100}, false},
		{result{Seconds: 11, ClientPeakMB: 100}, true},
		{result{Seconds: 9, ClientPeakMB: 200}, true},
	} {
		all := results{"prom/cold/direct/go-download": {Seconds: 100}, ours: tt.r}
		if got := printComparisons(io.Discard, "projects", all.comparisons()); got != tt.missed {
			t.Errorf("%v: got missed = %t, want %t", tt.r, got, tt.missed)
		}
	}
}

func TestGoCommandAcceptsAGeneratedGoSum(t *testing.T) {
	t.Parallel()
	u := newFakeUpstream(0)
	defer u.Close()
	m := module.Version{Path: "bench.example/large", Version: "v1.0.0"}
	p, err := generatedProject(u, m, 1000)
	if err != nil {
		t.Fatal(err)
	}
	link := slowLink(u.Listener.Addr().String(), 0)
	defer link.Close()
	b := &bench{cache: t.TempDir()}
	if _, err := b.runCommand(t.Context(), goDownload, p, link.URL, "off"); err != nil || u.zips.Load() != 1 {
		t.Errorf("got %d zip requests, %v; want 1", u.zips.Load(), err)
	}
}

func TestClusterThatClonesOnEveryNodeMissesItsGoalAndShowsInTheTable(t *testing.T) {
	t.Parallel()
	all := results{
		"private/monorepo-3-6/direct/go-download":  {Seconds: 10},
		"private/monorepo-3-6/ringmod/go-download": {Seconds: 1, HostBytes: 1e6},
	}
	missed := func() bool {
		return printComparisons(io.Discard, "private", all.privateComparisons("monorepo-3-6", repoLayout{download: 0.2}))
	}
	if missed() {
		t.Error("a goal is missed without the cluster")
	}
	all["private/monorepo-3-6/cluster/go-download"] = result{Seconds: 2, HostRequests: 9, HostBytes: 3e6}
	const want = "| monorepo | 3 | 6 | `go mod download` | cluster | 2.0 s | 0.20 | 9 | 3 MB (3.00 of one node) |"
	if table := all.privateTable(); !missed() || !strings.Contains(table, want) {
		t.Errorf("missed: %t; want true, and %s in:\n%s", missed(), want, table)
	}
}
