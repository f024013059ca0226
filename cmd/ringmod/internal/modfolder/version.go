package modfolder

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/textfmt"
)

// Version is a module version and the paths of its files in the [Source]. A missing file has path "".
type Version struct {
	Module module.Version

	Info, Mod, Zip string
	Hash           string // the .ziphash file, which contains the zip's h1: hash
	ZipSize        int64  // 0 if the listing does not include it

	dir string // the module's directory
}

var errPath = errors.New("the directory name is not a valid module path")

// visitor finds the versions among the files of a directory.
type visitor struct {
	layout  *layout
	do      func(Version) error
	onError func(name string, err error)

	locating bool // the walk is looking for a store, so do receives versions without a module path
}

// isVersionDir reports whether the name of a directory allows it to contain the files of versions.
func isVersionDir(dir string) bool {
	version := unescape(module.UnescapeVersion, path.Base(dir))
	return version == "@v" || module.CanonicalVersion(version) == version
}

// visitDir reports whether dir has the GOPROXY or the Athens layout, and if so visits its versions.
func (w *visitor) visitDir(dir string, files []string) (bool, error) {
	switch {
	case path.Base(dir) == "@v":
		return true, w.visitProxyDir(path.Dir(dir), dir, files)
	case isVersionDir(dir) && isAthens(path.Base(dir), files):
		return true, w.visitAthensDir(dir, files)
	}
	return false, nil
}

func (w *visitor) visitProxyDir(module, dir string, files []string) error {
	found := map[string]*Version{}
	for _, name := range files {
		dot := strings.LastIndexByte(name, '.')
		if dot <= 0 {
			continue
		}
		v := found[name[:dot]]
		if v == nil {
			v = &Version{dir: module}
		}
		switch name[dot:] {
		case ".info":
			v.Info = path.Join(dir, name)
		case ".mod":
			v.Mod = path.Join(dir, name)
		case ".zip":
			v.Zip = path.Join(dir, name)
		case ".ziphash":
			v.Hash = path.Join(dir, name)
		default: // other files, such as .lock and .partial
			continue
		}
		found[name[:dot]] = v
	}
	for _, name := range slices.Sorted(maps.Keys(found)) {
		if err := w.visitVersion(found[name], name); err != nil {
			return err
		}
	}
	return nil
}

// isAthens reports whether a directory that is named after a version is in Athens storage.
func isAthens(base string, files []string) bool {
	return slices.ContainsFunc(files, func(name string) bool { return name == "source.zip" || name == "go.mod" || name == base+".info" })
}

func (w *visitor) visitAthensDir(dir string, files []string) error {
	v := &Version{dir: path.Dir(dir)}
	for _, file := range files {
		switch name := path.Join(dir, file); {
		case file == "source.zip":
			v.Zip = name
		case file == "go.mod":
			v.Mod = name
		case strings.HasSuffix(file, ".info"):
			v.Info = name
		}
	}
	return w.visitVersion(v, path.Base(dir))
}

// visitVersion sets v.Module and calls w.do, unless v is invalid or has neither .mod nor .zip.
func (w *visitor) visitVersion(v *Version, name string) error {
	v.Module.Version = unescape(module.UnescapeVersion, name)
	if module.CanonicalVersion(v.Module.Version) != v.Module.Version {
		return nil // a branch or commit query
	}
	if v.Mod == "" && v.Zip == "" {
		return nil
	}
	if w.locating {
		return w.do(*v)
	}
	modulePath, err := w.layout.pathOf(*v)
	if err != nil {
		w.onError(cmp.Or(v.Zip, v.Mod), err)
		return nil
	}
	v.Module.Path = cmp.Or(modulePath, unescape(module.UnescapePath, v.dir))
	if err := module.Check(v.Module.Path, v.Module.Version); err != nil {
		w.onError(cmp.Or(v.Zip, v.Mod), fmt.Errorf("%w: %s", errPath, textfmt.Line(err.Error(), 300)))
		return nil
	}
	return w.do(*v)
}

// unescape decodes a path or version whose capitals are escaped with "!" or "%21", or not at all.
func unescape(decode func(string) (string, error), name string) string {
	name = strings.ReplaceAll(name, "%21", "!")
	if unescaped, err := decode(name); err == nil {
		return unescaped
	}
	return name
}
