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
	// upgradesPage is the manual page with the table of upgrade steps, newest release first.
	upgradesPage = "docs/operate/upgrades.md"
	stepsHeader  = "|From|Change|Action|\n|-|-|-|\n"
)

// notes writes NOTES.md.
func (r *release) notes() error {
	page, err := os.ReadFile(upgradesPage)
	if err != nil {
		return err
	}
	text, err := formatNotes(string(page), r.version, r.since)
	if err != nil {
		return fmt.Errorf("%s: %w", upgradesPage, err)
	}
	return create(filepath.Join(r.out, "NOTES.md"), func(w io.Writer) error {
		_, err := io.WriteString(w, text)
		return err
	})
}

// formatNotes returns release notes that list the upgrade steps from the given page, grouped by the
// release being upgraded from. It includes the steps of all releases, because operators may skip
// releases. The parameter previous is the last release's number, or "".
func formatNotes(page, version, previous string) (string, error) {
	_, table, ok := strings.Cut(page, stepsHeader)
	if !ok {
		return "", errors.New("no table of upgrade steps")
	}
	table, _, _ = strings.Cut(table, "\n\n")
	// Reduce relative links to their text, because they do not resolve outside the manual.
	table = regexp.MustCompile(`\[([^\]]+)\]\([^):]+\)`).ReplaceAllString(table, "$1")

	var text strings.Builder
	fmt.Fprintf(&text, "# ringmod %s\n\nFor the upgrade procedure and links to details, see `%s`.\n", version, upgradesPage)
	rowPattern := regexp.MustCompile(`^\|([^| ]+)\|([^|]+)\|([^|]+)\|\n?$`)
	var section string
	for row := range strings.Lines(table) {
		cells := rowPattern.FindStringSubmatch(row)
		if cells == nil {
			return "", fmt.Errorf("invalid upgrade step %q: want |From|Change|Action|", row)
		}
		from, change, action := cells[1], cells[2], cells[3]
		if section == "" && previous != "" && previous != from {
			fmt.Fprintf(&text, "\n## Upgrading from %s\n\nNo action is required.\n", previous)
		}
		if from != section {
			section = from
			fmt.Fprintf(&text, "\n## Upgrading from %s or earlier\n\n", from)
		}
		fmt.Fprintf(&text, "- %s %s\n", change, action)
	}
	return text.String(), nil
}
