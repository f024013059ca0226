package compat

import (
	"encoding/json"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// The files named deprecated.go have the methods that lack a parameter for the request options.
// Without them, the compiler finds each place in the product that would drop the options.
func TestProductCompilesWithoutTheDeprecatedMethods(t *testing.T) {
	t.Parallel()
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	trackTree(t, root)
	removed := map[string]string{}
	err = filepath.WalkDir(filepath.Join(root, "node"), func(name string, _ fs.DirEntry, err error) error {
		if filepath.Base(name) == "deprecated.go" {
			removed[name] = ""
		}
		return err
	})
	if err != nil || len(removed) == 0 {
		t.Fatalf("found %d files to leave out: %v", len(removed), err)
	}
	overlay, err := json.Marshal(map[string]any{"Replace": removed})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "overlay.json")
	if err := os.WriteFile(file, overlay, 0o600); err != nil {
		t.Fatal(err)
	}
	// With several packages, go build does not link.
	if out, err := exec.Command("go", "build", "-C", root, "-overlay", file, "./cmd/...").CombinedOutput(); err != nil {
		t.Errorf("%v: call the method that takes call.Options instead:\n%s", err, out)
	}
}
