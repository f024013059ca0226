package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

const (
	// changelogPage has a section for the current release.
	changelogPage = "CHANGELOG.md"
	// upgradesPage has the upgrade procedure. The notes of published releases name it, so it must not move.
	upgradesPage = "docs/operate/upgrades.md"
	// actionsHeading is the first heading in a release's section.
	actionsHeading = "Action required"
)

// notes writes NOTES.md.
func (r *release) notes() error {
	changelog, err := os.ReadFile(changelogPage)
	if err != nil {
		return err
	}
	text, err := formatNotes(string(changelog), r.version, r.since)
	if err != nil {
		return fmt.Errorf("%s: %w", changelogPage, err)
	}
	return create(filepath.Join(r.out, "NOTES.md"), func(w io.Writer) error {
		_, err := io.WriteString(w, text)
		return err
	})
}

// formatNotes returns the changelog's section for version as a page of its own. A prerelease has the
// section of its release. The parameter previous is the last release's number, or "".
func formatNotes(changelog, version, previous string) (string, error) {
	number := regexp.MustCompile(`\d+\.\d+\.\d+`).FindString(version)
	_, section, ok := strings.Cut(changelog, "\n## "+number+"\n")
	if !ok {
		return "", fmt.Errorf("add a section for release %s", number)
	}
	section, _, _ = strings.Cut(section, "\n## ")
	if _, headed, _ := strings.Cut(section, "\n### "); !strings.HasPrefix(headed, actionsHeading+"\n") {
		return "", fmt.Errorf(`start the section for release %s with "### %s", and write "None." if there is none`, number, actionsHeading)
	}

	var text strings.Builder
	fmt.Fprintf(&text, "# ringmod %s\n\nFor the upgrade procedure, see `%s`. For links to details, see `%s`.\n", version, upgradesPage, changelogPage)
	if previous != "" {
		fmt.Fprintf(&text, "If you run a release before %s, also take the steps that the upgrade procedure lists for each release that you skip.\n", previous)
	}
	text.WriteString(withoutLinks(strings.ReplaceAll(section, "\n### ", "\n## ")))
	return text.String(), nil
}

// withoutLinks reduces relative links to their text, because they do not resolve outside the repository.
func withoutLinks(text string) string {
	return regexp.MustCompile(`\[([^\]]+)\]\([^):]+\)`).ReplaceAllString(text, "$1")
}
