package sysfile_test

import (
	"errors"
	"io/fs"
	"os"
	"runtime"
	"testing"

	"github.com/ringmod/ringmod/internal/sysfile"
)

func names(t *testing.T, dir string) int {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	return len(entries)
}

func TestFileIsOpenedByItsNameAndLeavesNothing(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	t.Setenv("TMP", dir)
	file, err := sysfile.NewTemp()
	if err != nil {
		t.Fatal(err)
	}
	if n := names(t, dir); n > 0 && runtime.GOOS == "linux" {
		t.Errorf("%d names are in the folder: a process that is killed would leave them", n)
	}
	if _, err := file.WriteString("content"); err != nil {
		t.Error(err)
	}
	if got, err := os.ReadFile(file.Name()); err != nil || string(got) != "content" {
		t.Errorf("by its name: got %q, %v", got, err)
	}
	if err := file.Close(); err != nil || names(t, dir) > 0 {
		t.Errorf("closing: got %v, and %d names are left", err, names(t, dir))
	}
	if _, err := os.Stat(file.Name()); err == nil || !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("after that: got %v, want fs.ErrNotExist", err)
	}
}
