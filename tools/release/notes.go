package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

const (
	// releasesPage has a section of features and fixes for each release.
	releasesPage = "docs/releases.md"
	// upgradesPage is the manual page with a section of upgrade steps for each release, newest first.
	upgradesPage = "docs/operate/upgrades.md"
	stepsHeader  = "|Change|Action|\n|-|-|\n"
)

// notes writes NOTES.md.
func (r *release) notes() error {
	page, err := os.ReadFile(upgradesPage)
	if err != nil {
		return err
	}
	releases, err := os.ReadFile(releasesPage)
	if err != nil {
		return err
	}
	changes, err := changesOf(string(releases), r.version)
	if err != nil {
		return fmt.Errorf("%s: %w", releasesPage, err)
	}
	text, err := formatNotes(string(page), r.version, r.since, changes)
	if err != nil {
		return fmt.Errorf("%s: %w", upgradesPage, err)
	}
	return create(filepath.Join(r.out, "NOTES.md"), func(w io.Writer) error {
		_, err := io.WriteString(w, text)
		return err
	})
}

// changesOf returns the section of page for version. A prerelease has that of its release.
func changesOf(page, version string) (string, error) {
	number := regexp.MustCompile(`\d+\.\d+\.\d+`).FindString(version)
	_, section, ok := strings.Cut(page, "\n## "+number+"\n")
	if !ok {
		return "", fmt.Errorf("add a section for release %s", number)
	}
	section, _, _ = strings.Cut(section, "\n## ")
	return withoutLinks(strings.ReplaceAll(section, "\n### ", "\n## ")), nil
}

// withoutLinks reduces relative links to their text, because they do not resolve outside the manual.
func withoutLinks(text string) string {
	return regexp.MustCompile(`\[([^\]]+)\]\([^):]+\)`).ReplaceAllString(text, "$1")
}

// formatNotes returns release notes that list changes, and then the upgrade steps from the given page, grouped by the
// release being upgraded from. It includes those from earlier releases, because operators may skip
// releases. The parameter previous is the last release's number, or "".
func formatNotes(page, version, previous, changes string) (string, error) {
	_, notes, _ := strings.Cut(page, "\n## Upgrade notes\n")
	notes, _, _ = strings.Cut(notes, "\n## ")
	sections := strings.Split(withoutLinks(notes), "\n### From ")[1:]
	if len(sections) == 0 {
		return "", errors.New(`no "### From VERSION" section under "## Upgrade notes"`)
	}

	var text strings.Builder
	fmt.Fprintf(&text, "# ringmod %s\n%s\nFor the upgrade procedure and links to details, see `%s`.\n", version, changes, upgradesPage)
	for i, section := range sections {
		from, body, _ := strings.Cut(section, "\n")
		steps, err := formatSteps(body)
		if err != nil {
			return "", err
		}
		if i == 0 && previous != "" && previous != from {
			fmt.Fprintf(&text, "\n## Upgrading from %s\n\nNo action is required.\n", previous)
		}
		fmt.Fprintf(&text, "\n## Upgrading from %s or earlier\n%s", from, steps)
	}
	return text.String(), nil
}

var stepRow = regexp.MustCompile(`^\|([^|]+)\|([^|]+)\|\n?$`)

// formatSteps turns the table in a section of the upgrade notes into a list, and keeps the other text.
func formatSteps(section string) (string, error) {
	var text strings.Builder
	for line := range strings.Lines(strings.ReplaceAll(section, stepsHeader, "")) {
		if !strings.HasPrefix(line, "|") {
			text.WriteString(line)
			continue
		}
		cells := stepRow.FindStringSubmatch(line)
		if cells == nil {
			return "", fmt.Errorf("invalid upgrade step %q: want |Change|Action|", line)
		}
		fmt.Fprintf(&text, "- %s %s\n", cells[1], cells[2])
	}
	return text.String(), nil
}
