package sysfile_test

import (
	"errors"
	"io/fs"
	"os"
	"runtime"
	"testing"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

func countEntries(t *testing.T, dir string) int {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	return len(entries)
}

func TestTempFileCanBeReopenedByNameAndIsRemovedOnClose(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	t.Setenv("TMP", dir)
	file, err := sysfile.NewTemp()
	if err != nil {
		t.Fatal(err)
	}
	if n := countEntries(t, dir); n > 0 && runtime.GOOS == "linux" {
		t.Errorf("the directory has %d entries, which a killed process would leave behind", n)
	}
	if _, err := file.WriteString("content"); err != nil {
		t.Error(err)
	}
	if got, err := os.ReadFile(file.Name()); err != nil || string(got) != "content" {
		t.Errorf("by its name: got %q, %v", got, err)
	}
	if err := file.Close(); err != nil || countEntries(t, dir) > 0 {
		t.Errorf("Close: got %v, and %d directory entries remain", err, countEntries(t, dir))
	}
	if _, err := os.Stat(file.Name()); err == nil || !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("after Close: got %v, want fs.ErrNotExist", err)
	}
}
