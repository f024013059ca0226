package node_test

import (
	"go/build"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// levels lists the request-handling packages. Each may import only those after it.
var levels = []string{
	"node", "node/internal/serve", "node/internal/document", "node/internal/fill",
	"node/internal/route", "node/internal/jobs", "node/internal/local", "node/internal/fault",
}

// A package that is not listed in levels is treated as having the level of node/internal/fill.
func TestNodePackagesImportOnlyLowerLevels(t *testing.T) {
	t.Parallel()
	packages := 0
	err := filepath.WalkDir(".", func(dir string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() || entry.Name() == "testdata" {
			return err
		}
		pkg, err := build.ImportDir(dir, 0)
		if err != nil {
			return nil //nolint:nilerr // a directory without Go files
		}
		packages++
		name := filepath.ToSlash(filepath.Join("node", dir))
		level := slices.Index(levels, name)
		if level < 0 {
			level = slices.Index(levels, "node/internal/fill")
		}
		for _, imported := range pkg.Imports {
			if i := slices.Index(levels, strings.TrimPrefix(imported, "github.com/ringmod/ringmod/")); i >= 0 && i <= level {
				t.Errorf("%s imports %s, which is not at a lower level", name, imported)
			}
		}
		return nil
	})
	if err != nil || packages <= len(levels) {
		t.Errorf("%d packages were read, %v", packages, err)
	}
}
