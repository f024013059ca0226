package autokey

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
)

// newHome gives the test an empty configuration directory, and returns the name of its key file.
func newHome(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("XDG_CONFIG_HOME", dir)
	return filepath.Join(dir, "ringmod", FileName)
}

// blockedDir returns a directory that cannot be created, even by root.
func blockedDir(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	return filepath.Join(file, "dir")
}

func mustOpen(t *testing.T, fallback string) *Keys {
	t.Helper()
	keys, err := Open(fallback)
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

func TestConcurrentFirstStartsGetTheSameKeys(t *testing.T) { //nolint:paralleltest // it sets the environment
	file := newHome(t)
	all, errs := make([]*Keys, 16), make([]error, 16)
	var starts sync.WaitGroup
	for i := range all {
		dataDir := t.TempDir()
		starts.Go(func() { all[i], errs[i] = Open(dataDir) })
	}
	starts.Wait()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	for _, keys := range all {
		if keys.File != file || keys.Set[clusterkey.Node].Series != all[0].Set[clusterkey.Node].Series {
			t.Errorf("got other keys, from %s, want the same ones from %s", keys.File, file)
		}
	}
	if entries, err := os.ReadDir(filepath.Dir(file)); err != nil || len(entries) != 1 {
		t.Errorf("got the files %v (%v), want only %s", entries, err, FileName)
	}
}

func TestRenameWithoutLinksKeepsTheFirstFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := filepath.Join(dir, FileName)
	for _, name := range []string{"first", "second"} {
		staged := filepath.Join(dir, name)
		if err := errors.Join(os.WriteFile(staged, []byte(name), 0o600), renameIfAbsent(staged, file)); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(file); string(got) != "first" {
		t.Errorf("got %q (%v), want the first file", got, err)
	}
}

func TestKeysAreInTheDataDirectoryWithoutAWritableHome(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", blockedDir(t))
	dataDir := t.TempDir()
	t.Setenv("RINGMOD_DEFAULT_DATA_DIR", dataDir)
	keys := mustOpen(t, dataDir)
	if want := filepath.Join(dataDir, FileName); keys.File != want || !slices.Contains(Files(), want) {
		t.Errorf("the server uses %s and commands try %v, want %s for both", keys.File, Files(), want)
	}
}

func TestOpenFailsWithoutAWritableDirectory(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", blockedDir(t))
	for _, fallback := range []string{"", blockedDir(t)} {
		if keys, err := Open(fallback); err == nil {
			t.Errorf("fallback %q: got keys in %s, want an error", fallback, keys.File)
		}
	}
}

func TestDamagedFileIsAnErrorUntilItIsDeleted(t *testing.T) { //nolint:paralleltest // it sets the environment
	file := newHome(t)
	mustOpen(t, "")
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for _, size := range []int{0, len(text) / 2, len(text) - 40} {
		if err := os.WriteFile(file, text[:size], 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(t.TempDir()); !errors.Is(err, ErrDamaged) {
			t.Errorf("%d bytes: got %v, want %v", size, err, ErrDamaged)
		}
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	mustOpen(t, "")
}

func TestAutomaticKeysAreNotAClusterKey(t *testing.T) { //nolint:paralleltest // it sets the environment
	newHome(t)
	if _, err := clusterkey.Read(mustOpen(t, "").File); !errors.Is(err, clusterkey.ErrAutomatic) {
		t.Errorf("got %v, want %v", err, clusterkey.ErrAutomatic)
	}
}
