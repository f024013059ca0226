package node_test

import (
	"go/build"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// levels lists the request-handling packages. Each may import only those after it.
var levels = []string{
	"node", "node/serve", "node/document", "node/fill",
	"node/route", "node/jobs", "node/local", "node/fault",
}

func TestNodePackagesImportOnlyLowerLevels(t *testing.T) {
	t.Parallel()
	for level, name := range levels {
		pkg, err := build.ImportDir(filepath.Join("..", name), 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, imported := range pkg.Imports {
			if slices.Contains(levels[:level], strings.TrimPrefix(imported, "github.com/ringmod/ringmod/")) {
				t.Errorf("%s imports %s, which is not at a lower level", name, imported)
			}
		}
	}
}
