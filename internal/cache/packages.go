package cache

import (
	"archive/zip"
	"context"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
)

// MaxParents limits the prefixes of a path that are searched for its module.
const MaxParents = 16

// HasPackage reports whether the zip of m can be read and has the directory of importPath, which must be
// below m.Path. A zip never contains another module, so a nested module is not mistaken for a directory.
func HasPackage(ctx context.Context, get func(context.Context, Request) (*Object, error), mode Mode, m module.Version, importPath string) bool {
	t, err := target.ForVersion(m, target.Zip)
	if err != nil {
		return false
	}
	obj, err := get(ctx, Request{Target: t, Mode: mode, Whole: true})
	if err != nil {
		return false
	}
	defer obj.Body.Close()
	content, ok := Seekable(obj.Body)
	if !ok {
		return false
	}
	dir := m.String() + importPath[len(m.Path):] + "/"
	files, err := zip.NewReader(SeekingReader{content}, obj.Size)
	return err == nil && slices.ContainsFunc(files.File, func(f *zip.File) bool { return strings.HasPrefix(f.Name, dir) })
}
