package modlist

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"

	"github.com/ringmod/ringmod/internal/config/textfile"
)

// findProject returns the go.work or go.mod that the go command uses in dir, or "". A module that
// its workspace omits can only be built on its own.
func findProject(dir string) string {
	work, mod := findWork(dir), findAbove(dir, "go.mod")
	isPath := filepath.IsAbs(dir) || strings.HasPrefix(dir, ".")
	if !isPath && mod != filepath.Join(dir, "go.mod") && findAbove(dir, "go.work") != filepath.Join(dir, "go.work") {
		return "" // the name may be a module path that is a directory by coincidence
	}
	if work == "" || mod == "" || sameFile(dir, filepath.Dir(work)) {
		return cmp.Or(work, mod)
	}
	data, readErr := textfile.List.ReadFile(work)
	f, err := modfile.ParseWork(work, textfile.Decode(data), nil)
	if readErr != nil || err != nil || slices.ContainsFunc(f.Use, func(use *modfile.Use) bool { // the caller reports an invalid file
		return filepath.IsAbs(use.Path) && sameFile(use.Path, filepath.Dir(mod)) || sameFile(filepath.Join(filepath.Dir(work), use.Path), filepath.Dir(mod))
	}) {
		return work
	}
	return mod
}

// findWork returns the workspace file that applies in dir, or "".
func findWork(dir string) string {
	switch setting := os.Getenv("GOWORK"); setting {
	case "off":
		return ""
	case "", "auto":
		return findAbove(dir, "go.work")
	default:
		return setting
	}
}

// findAbove returns the nearest file with the given name in dir or a parent, or "". Like the go command, it ignores one in the temporary directory.
func findAbove(dir, base string) string {
	for {
		if info, err := os.Stat(filepath.Join(dir, base)); err == nil && !info.IsDir() {
			return filepath.Join(dir, base)
		}
		abs, err := filepath.Abs(dir)
		if dir = filepath.Dir(abs); err != nil || dir == abs || sameFile(dir, os.TempDir()) {
			return ""
		}
	}
}
