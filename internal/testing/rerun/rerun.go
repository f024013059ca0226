// Package rerun builds the command that runs a test again, for use in failure messages.
package rerun

import (
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

// Command returns a command that runs the top-level test of t from the root of the repository.
// It repeats -short and -race, but no other flag.
func Command(t testing.TB) string {
	t.Helper()
	flags, pkg := "", "./..."
	if testing.Short() {
		flags += " -short"
	}
	if info, ok := debug.ReadBuildInfo(); ok {
		pkg = "." + strings.TrimSuffix(strings.TrimPrefix(info.Path, info.Main.Path), ".test")
		if slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
			flags += " -race -cpu 1" // with more CPUs, the race detector can crash in a synctest bubble
		}
	}
	name, _, _ := strings.Cut(t.Name(), "/")
	return fmt.Sprintf("go test%s %s -run '^%s$'", flags, pkg, name)
}
