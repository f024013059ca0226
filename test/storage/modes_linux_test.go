package storage

import (
	"bytes"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// visibleToOthers returns the paths below root at which another account finds text, in a name or in a file.
func visibleToOthers(t *testing.T, root, text string) (paths []string) {
	t.Helper()
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, _ error) error {
		info, err := os.Stat(path)
		if err != nil {
			return nil //nolint:nilerr // the server has removed a temporary file
		}
		found := strings.Contains(path, text)
		if info.Mode().IsRegular() && info.Mode()&0o004 != 0 {
			content, _ := os.ReadFile(path)
			found = found || bytes.Contains(content, []byte(text))
		}
		if found {
			paths = append(paths, path)
		}
		if d.IsDir() && info.Mode()&0o001 == 0 {
			return fs.SkipDir
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

func TestOtherAccountsCannotReadPrivateModulesOnDisk(t *testing.T) {
	t.Parallel()
	const module = "example.com/confidential"
	root, source := t.TempDir(), t.TempDir()
	run := func(script string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
		cmd.Dir = root
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
	}
	serve := func() *harness.Process {
		return harness.Serve(t, "--data-dir", filepath.Join(root, "data"), "--archive", "file://"+filepath.Join(root, "archive"),
			"--private", "example.com", "--private-upstream", "off", "--upstream", "off", "--sumdb", "off")
	}
	run("mkdir data archive; chmod 755 . data archive; echo module " + module + " >" + source + "/go.mod")
	p := serve()
	wantCommand(t, p, 0, "published", "publish", source, module+"@v1.0.0")
	wantCommand(t, p, 0, "", "purge", module+"@v0.1.0", "--yes")
	wantCommand(t, p, 0, "3 packed", "export", "--with-private", "-o", filepath.Join(root, "bundle.tar"), module+"@v1.0.0")
	p.Stop()
	if paths := visibleToOthers(t, root, module); len(paths) > 0 {
		t.Errorf("other accounts can read %q", paths)
	}

	// These are the modes that release 0.9.0 leaves under umask 022.
	run("chmod -R go+rX archive data/objects data/index.db data/tombstones")
	serve()
	systest.Eventually(t, "the files of the older release are closed", func() bool { return len(visibleToOthers(t, root, module)) == 0 })
	if info, err := os.Stat(filepath.Join(root, "archive", "example.com")); err != nil || info.Mode()&0o050 != 0o050 {
		t.Errorf("the archive's group has lost its access: %v, %v", info, err)
	}
}
