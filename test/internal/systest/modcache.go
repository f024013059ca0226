package systest

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// Snapshot returns the mode and content hash of everything below root, by slash-separated name.
func Snapshot(t *testing.T, root string) map[string]string {
	t.Helper()
	all := map[string]string{}
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		var data []byte
		if err == nil && !d.IsDir() {
			data, err = os.ReadFile(filepath.Join(root, name))
		}
		if err == nil {
			all[name] = fmt.Sprintf("%v %x", info.Mode(), sha256.Sum256(data))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// WantSameFiles fails the test if two snapshots differ, and lists up to ten differences.
func WantSameFiles(t *testing.T, what string, got, want map[string]string) {
	t.Helper()
	names := maps.Clone(got)
	maps.Copy(names, want)
	maps.DeleteFunc(names, func(name, _ string) bool { return got[name] == want[name] })
	for _, name := range slices.Sorted(maps.Keys(names))[:min(len(names), 10)] {
		t.Errorf("%s (%d differences): %s is %.20q, want %.20q", what, len(names), name, got[name], want[name])
	}
}
