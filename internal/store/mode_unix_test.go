//go:build unix

package store

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func wantMode(t *testing.T, path string, want fs.FileMode) {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if got := info.Mode().Perm(); got != want {
		t.Errorf("%s: got mode %o, want %o", path, got, want)
	}
}

func mustChmod(t *testing.T, path string, mode fs.FileMode) {
	t.Helper()
	if err := os.Chmod(path, mode); err != nil {
		t.Fatal(err)
	}
}

func TestOpenDiskClosesOnlyItsOwnEntriesOfAnOpenDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := openTest(t, dir)
	mustCommit(t, d, "a/1", content("a/1", 10))
	d.Close()
	if err := os.Mkdir(filepath.Join(dir, "foreign"), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{".", "foreign", "objects", "quarantine", "index.db"} {
		mustChmod(t, filepath.Join(dir, name), 0o755)
	}

	want(t, openTest(t, dir), "a/1", content("a/1", 10))
	for _, name := range []string{"objects", "quarantine", "index.db", "tmp", "hot"} {
		wantMode(t, filepath.Join(dir, name), 0o700)
	}
	wantMode(t, dir, 0o755)
	wantMode(t, filepath.Join(dir, "foreign"), 0o755)
}

func TestObjectsStayPrivateAfterTheirDirectoryIsDeleted(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	objects := filepath.Join(d.dir, "objects")
	if err := os.RemoveAll(objects); err != nil {
		t.Fatal(err)
	}
	mustCommit(t, d, "a/1", content("a/1", 10))
	wantMode(t, objects, 0o700)
	wantMode(t, file(d, "a/1"), 0o600)
}
