package seeds

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestSeedsFollowTheDateAndIncludeFailuresUnlessFlagsSelectThem(t *testing.T) {
	t.Parallel()
	day100 := time.Unix(0, 0).Add(100 * 24 * time.Hour)
	for name, test := range map[string]struct {
		selection selection
		want      []uint64
	}{
		"short":        {selection{date: day100, short: true}, []uint64{1, 2, 77}},
		"long":         {selection{date: day100}, []uint64{2, 77, 300, 301, 302}},
		"the same day": {selection{date: day100.Add(23 * time.Hour)}, []uint64{2, 77, 300, 301, 302}},
		"the next day": {selection{date: day100.Add(24 * time.Hour)}, []uint64{2, 77, 303, 304, 305}},
		"-seeds":       {selection{date: day100, short: true, count: 1}, []uint64{100}},
		"-first":       {selection{date: day100, first: 9}, []uint64{9, 10, 11}},
		"both":         {selection{date: day100, first: 9, count: 1}, []uint64{9}},
	} {
		if got := test.selection.seeds(2, 3, []failure{{seed: 77}, {seed: 2}}); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

func TestOnlyLongRunsRepeatEveryFailedSeed(t *testing.T) {
	t.Parallel()
	failures := []failure{{seed: 50}, {seed: 40}, {seed: 30}, {seed: 20}, {seed: 10}}
	if got, want := (selection{short: true}).seeds(0, 0, failures), []uint64{10, 20, 30, 40}; !slices.Equal(got, want) {
		t.Errorf("short: got %v, want %v", got, want)
	}
	if got, want := (selection{}).seeds(0, 0, failures), []uint64{10, 20, 30, 40, 50}; !slices.Equal(got, want) {
		t.Errorf("long: got %v, want %v", got, want)
	}
}

func TestRepeatCommandsCoverExactlyTheBatch(t *testing.T) {
	t.Parallel()
	got, want := rangeFlags([]uint64{4, 7, 8, 9}), []string{"-first 4 -seeds 1", "-first 7 -seeds 3"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Renaming a test must not drop its failed seeds.
func TestFailedSeedsBelongToExistingTests(t *testing.T) {
	t.Parallel()
	files, _ := filepath.Glob("../../*/*_test.go") // the pattern is valid
	var source strings.Builder
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		source.Write(text)
	}
	for name := range failed {
		if !strings.Contains(source.String(), "\nfunc "+name+"(") {
			t.Errorf("failed.go names %s, which does not exist", name)
		}
	}
}
