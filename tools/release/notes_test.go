package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const examplePage = "# Upgrades\n\n" + stepsHeader +
	"|0.2.0|A [change](../a.md#b).|Act.|\n|0.2.0|Another.|Wait.|\n|0.1.0|Old.|Restart.|\n\nMore text.\n"

func TestUpgradeStepsInTheNotesAreGroupedByRelease(t *testing.T) {
	const steps = "\n## Upgrading from 0.2.0 or earlier\n\n- A change. Act.\n- Another. Wait.\n" +
		"\n## Upgrading from 0.1.0 or earlier\n\n- Old. Restart.\n"
	for previous, want := range map[string]string{
		"":      steps,
		"0.2.0": steps,
		"0.3.0": "\n## Upgrading from 0.3.0\n\nNo action is required.\n" + steps,
	} {
		notes, err := formatNotes(examplePage, "v1.2.3", previous)
		if _, got, _ := strings.Cut(notes, upgradesPage+"`.\n"); err != nil || got != want {
			t.Errorf("previous release %q: got %q, %v; want %q", previous, got, err, want)
		}
	}
}

func TestFormatNotesRejectsMalformedUpgradeTables(t *testing.T) {
	for _, page := range []string{"no table", stepsHeader + "|Change.|Act.|\n", stepsHeader + "||Change.|Act.|\n"} {
		if notes, err := formatNotes(page, "v1.2.3", ""); err == nil {
			t.Errorf("%q: got %q, want an error", page, notes)
		}
	}
}

func TestNotesIncludeEveryUpgradeStepInTheManual(t *testing.T) {
	t.Chdir("../..")
	r := &release{out: t.TempDir(), version: "v1.2.3"}
	if err := r.notes(); err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(upgradesPage)
	if err != nil {
		t.Fatal(err)
	}
	notes, err := os.ReadFile(filepath.Join(r.out, "NOTES.md"))
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%s", notes)
	_, table, _ := strings.Cut(string(page), stepsHeader)
	if got, want := strings.Count(string(notes), "\n- "), strings.Count("\n"+table, "\n|"); got != want || got == 0 {
		t.Errorf("got %d steps, want %d", got, want)
	}
}

func FuzzFormatNotes(f *testing.F) {
	f.Add(examplePage)
	f.Fuzz(func(t *testing.T, page string) {
		if notes, err := formatNotes(page, "v1.2.3", "0.3.0"); err == nil && !strings.HasPrefix(notes, "# ringmod v1.2.3\n") {
			t.Errorf("got %q, want a title first", notes)
		}
	})
}
