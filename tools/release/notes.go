package main

import (
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
)

// product is what a change must touch to be told of in the notes.
var product = []string{"cmd", "deploy", "gateway", "internal", "node", "proto", "ring", "go.mod", "tools/release", ":!*_test.go"}

// notes writes what is new since the last release, from the subjects of commits. What an operator must do
// is said by commits, in a line "Upgrade: …" at the end of their text.
func (r *release) notes() error {
	since := r.since
	if tag, err := git("describe", "--tags", "--abbrev=0", "--match=v*", "HEAD^"); err == nil && since == "" {
		since = tag
	}
	span := "HEAD"
	if since != "" {
		span = since + "..HEAD"
	}
	orders, err := git("log", "--reverse", "--format=%(trailers:key=Upgrade,valueonly,unfold)", span)
	if err != nil {
		return err
	}
	changes, err := git(append([]string{"log", "--no-merges", "--format=%s", span, "--"}, product...)...)
	if err != nil {
		return err
	}
	return create(filepath.Join(r.out, "NOTES.md"), func(w io.Writer) error {
		fmt.Fprintf(w, "# ringmod %s\n\n## Upgrade notes\n\n%s\n## Changes\n\n%s",
			r.version, list(orders, "No action is required."), list(changes, "None."))
		return nil
	})
}

func git(args ...string) (string, error) {
	cmd := exec.Command("git", args...)
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%v: %w", cmd, err)
	}
	return strings.TrimSpace(string(out)), nil
}

// list makes a list of lines that are not empty.
func list(lines, none string) string {
	var text strings.Builder
	for line := range strings.Lines(lines) {
		if line = strings.TrimSpace(line); line != "" {
			text.WriteString("- " + line + "\n")
		}
	}
	if text.Len() == 0 {
		return none + "\n"
	}
	return text.String()
}
