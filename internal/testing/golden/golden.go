// Package golden compares a test's output with a checked-in file. It defines the test flag -update.
package golden

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/testing/rerun"
)

var update = flag.Bool("update", false, "rewrite golden files instead of comparing them")

// Check reports whether file contains exactly got. If not, it fails the test with a diff and the
// command that updates the file. With -update, it writes the file instead.
func Check(t testing.TB, file, got string) bool {
	t.Helper()
	want, err := os.ReadFile(file)
	switch {
	case err == nil && string(want) == got:
		return true
	case *update:
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
		return true
	case err != nil:
		t.Errorf("%v\nTo create it, run: %s -update", err, rerun.Command(t))
	default:
		t.Errorf("%s differs (-want +got):\n%s\nIf the change is intended, run: %s -update", file, diff(t, file, got), rerun.Command(t))
	}
	return false
}

// diff returns the hunks of a unified diff or, without git, all of got.
func diff(t testing.TB, file, got string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "git", "diff", "--no-index", "--no-color", "--no-ext-diff", "--text", "--unified=2", "--", file, "-")
	cmd.Stdin = strings.NewReader(got)
	out, err := cmd.Output() // a difference also causes an error
	if _, hunks, ok := strings.Cut(string(out), "\n@@"); ok {
		return "@@" + hunks
	}
	return fmt.Sprintf("git printed no diff (%v); got:\n%s", err, got)
}
