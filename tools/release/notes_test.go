package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const exampleChangelog = `# Changelog

## 1.3.0

### Action required

|Change|Action|
|-|-|
|A [change](docs/a.md#b).|Read [this](https://example.com/c).|

### Fixes

- A [fix](#check).

## 1.2.0

Released on 2026-01-02.

### Action required

None.

## 1.1.0

### Fixes

### Action required

## 1.0.0

No heading.
`

func TestNotesHaveOnlyTheSectionOfTheirRelease(t *testing.T) {
	for version, want := range map[string]string{
		"v1.3.0-0.2026-abc": "\n## Action required\n\n|Change|Action|\n|-|-|\n|A change.|Read [this](https://example.com/c).|\n\n## Fixes\n\n- A fix.\n",
		"v1.2.0":            "\nReleased on 2026-01-02.\n\n## Action required\n\nNone.\n",
	} {
		notes, err := formatNotes(exampleChangelog, version, "")
		if _, got, _ := strings.Cut(notes, changelogPage+"`.\n"); err != nil || got != want {
			t.Errorf("%s: got %q, %v; want %q", version, got, err, want)
		}
	}
}

func TestNotesMentionTheActionsOfSkippedReleases(t *testing.T) {
	const want = "If you run a release before 1.2.0, also take the steps"
	if notes, err := formatNotes(exampleChangelog, "v1.3.0", "1.2.0"); err != nil || !strings.Contains(notes, want) {
		t.Errorf("got %q, %v; want it to contain %q", notes, err, want)
	}
}

func TestNotesNeedASectionThatStartsWithTheActions(t *testing.T) {
	for version, want := range map[string]string{"v1.4.0": "add a section", "v1.1.0": actionsHeading, "v1.0.0": actionsHeading} {
		if notes, err := formatNotes(exampleChangelog, version, ""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %q, %v; want an error with %q", version, notes, err, want)
		}
	}
}

// findInFile returns the first group of each match of pattern in a file.
func findInFile(t *testing.T, name, pattern string) (found []string) {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1) {
		found = append(found, m[1])
	}
	return found
}

func TestChangelogHasNotesForOnlyTheCurrentRelease(t *testing.T) {
	t.Chdir("../..")
	want := findInFile(t, "internal/version/version.go", `\bnumber = "v?(.+)"`)
	if got := findInFile(t, changelogPage, `(?m)^## (\d.*)$`); len(want) != 1 || !slices.Equal(got, want) {
		t.Fatalf("got sections for %v, want %v", got, want)
	}
	r := &release{out: t.TempDir(), version: "v" + want[0]}
	if err := r.notes(); err != nil {
		t.Fatal(err)
	}
	if links := findInFile(t, filepath.Join(r.out, "NOTES.md"), `\]\(([^):]+)\)`); len(links) > 0 {
		t.Errorf("the notes have the relative links %v", links)
	}
}

func FuzzFormatNotes(f *testing.F) {
	f.Add(exampleChangelog)
	f.Fuzz(func(t *testing.T, changelog string) {
		if notes, err := formatNotes(changelog, "v1.3.0", "1.2.0"); err == nil && !strings.HasPrefix(notes, "# ringmod v1.3.0\n") {
			t.Errorf("got %q, want a title first", notes)
		}
	})
}
