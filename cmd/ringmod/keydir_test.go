package main

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestInterruptedWriteLeavesAllOldOrAllNewKeys(t *testing.T) {
	t.Parallel()
	old, err := clusterkey.New("test")
	check(t, err)
	next, err := old.Rotate()
	check(t, err)
	roles := clusterkey.Roles()
	for done := range 2*len(roles) + 1 { // the number of writeKeyDir's operations before the interruption
		dir := t.TempDir()
		check(t, writeKeyDir(dir, old))
		for i := range done {
			name := keyPath(dir, roles[i%len(roles)])
			if i >= len(roles) {
				check(t, os.Rename(name+stagedSuffix, name))
				continue
			}
			text, err := next[roles[i]].Encode()
			check(t, err)
			check(t, os.WriteFile(name+stagedSuffix, text, 0o600))
		}
		got, err := readKeyDir(dir)
		check(t, err)
		if isNew := got[clusterkey.Node].Step() == clusterkey.Added; isNew != (done > len(roles)) {
			t.Errorf("after %d operations: got %v", done, got)
		}
	}
}

func TestGroupCanReadKeysOnlyAfterTheyAreCopied(t *testing.T) {
	t.Parallel()
	if runtime.GOOS == "windows" {
		t.Skip("Windows has no permission bits")
	}
	keys, err := clusterkey.New("test")
	check(t, err)
	shared := t.TempDir()
	check(t, os.Chmod(shared, 0o755))
	for dir, want := range map[string]os.FileMode{shared: 0o600, filepath.Join(shared, "new"): 0o640} {
		check(t, writeKeyDir(dir, keys))
		info, err := os.Stat(keyPath(dir, clusterkey.Node))
		check(t, err)
		if info.Mode().Perm() != want {
			t.Errorf("%s: got mode %o, want %o", dir, info.Mode().Perm(), want)
		}
	}
}
