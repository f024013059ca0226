package netrc

import (
	"os"
	"path/filepath"
	"testing"
)

func TestWindowsUsesUnderscoreNetrcOnlyIfThatFileExists(t *testing.T) {
	t.Parallel()
	home := t.TempDir()
	want := func(goos, name string) {
		t.Helper()
		if got := inHome(home, goos); got != filepath.Join(home, name) {
			t.Errorf("inHome on %s = %s, want %s", goos, got, name)
		}
	}
	want("windows", ".netrc")
	if err := os.WriteFile(filepath.Join(home, "_netrc"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	want("windows", "_netrc")
	want("linux", ".netrc")
}
