package modfolder

import (
	"archive/zip"
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	modzip "golang.org/x/mod/zip"
)

// store is a folder from which on names are those of modules: all of a Folder, one in it, or one that it
// is a part of.
type store struct {
	dir    string   // in the Folder, "" = all of it
	prefix string   // of all module paths, escaped, where the Folder is a part of the store; ends in a slash
	sums   *os.Root // of its checksum databases
}

// pathOf returns the module path that a version has by the names of its folders.
func (s store) pathOf(v Version) (path string, ok bool) {
	rest, ok := strings.CutPrefix(v.dir+"/", strings.TrimPrefix(s.dir+"/", "/"))
	if v.dir == "." {
		rest = ""
	}
	path = unescapePath(strings.TrimSuffix(s.prefix+rest, "/"))
	return path, ok && module.CheckPath(path) == nil
}

var errFound = errors.New("found")

// findFirst finds out by the first zip where in a store the folder is.
func (d *Dir) findFirstStore(ctx context.Context) error {
	w := &walk{Dir: d, ctx: ctx, locating: true, onError: func(string, error) {}}
	w.do = func(v Version) error {
		if v.Zip == "" || !d.addStore(v) {
			return nil
		}
		return errFound
	}
	err := w.walkDir(".")
	if err == nil {
		d.stores = []store{{sums: d.root}}
	}
	if errors.Is(err, errFound) {
		return nil
	}
	return err
}

// pathOf returns the module path of a version, "" where its folder is not named as a module.
func (d *Dir) pathOf(v Version) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	for range 2 {
		for _, s := range d.stores {
			if path, ok := s.pathOf(v); ok {
				return path
			}
		}
		if !d.addStore(v) {
			break
		}
	}
	return ""
}

// addStore finds the store that a version is in, by what its files say of its module.
func (d *Dir) addStore(v Version) bool {
	dir := strings.ReplaceAll(v.dir, "%21", "!")
	path := d.declaredPath(v)
	escaped, err := module.EscapePath(path)
	if err != nil {
		return false // the node says what is wrong with the zip
	}
	for _, modulePath := range []string{escaped, path} {
		if start, ok := cutPathSuffix(dir, modulePath); ok {
			d.stores = append(d.stores, store{dir: start, sums: d.sumsAt(start)})
			slices.SortStableFunc(d.stores, func(a, b store) int { return cmp.Compare(len(b.dir), len(a.dir)) })
			return true
		}
		if start, ok := cutPathSuffix(modulePath, dir); ok {
			d.stores = append(d.stores, store{prefix: start + "/", sums: d.sumsAbove(start)})
			return true
		}
	}
	return false
}

// isSums reports whether a folder has the records of checksum databases, and no modules.
func (d *Dir) isSumdbDir(name string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if name == "sumdb" { // in a part of a store, it is an element of module paths
		return !d.hasDir("sumdb/@v") && !slices.ContainsFunc(d.stores, func(s store) bool { return s.prefix != "" })
	}
	return slices.ContainsFunc(d.stores, func(s store) bool { return name == s.dir+"/sumdb" })
}

// cutPath cuts the elements of end from the end of whole.
func cutPathSuffix(full, suffix string) (start string, ok bool) {
	if suffix == "" || suffix == "." {
		return full, true
	}
	start, ok = strings.CutSuffix("/"+full, "/"+suffix)
	return strings.Trim(start, "/"), ok
}

// sumsAt returns the folder with the records of checksum databases, which lie at the top of a store.
func (d *Dir) sumsAt(store string) *os.Root {
	if store == "" {
		return d.root
	}
	if root, err := d.root.OpenRoot(filepath.FromSlash(store)); err == nil {
		return root
	}
	return d.root
}

// sumsAbove is sumsAt for a store that the folder is a part of.
func (d *Dir) sumsAbove(prefix string) *os.Root {
	if top, ok := strings.CutSuffix(filepath.ToSlash(d.Name), "/"+prefix); ok {
		if root, err := os.OpenRoot(filepath.FromSlash(top)); err == nil {
			return root
		}
	}
	return d.root
}

// pathInside returns the module path that a zip has its files under, or which a go.mod names; "" where
// neither can be read.
func (d *Dir) declaredPath(v Version) string {
	if v.Zip == "" {
		data, _ := d.ReadFile(v.Mod, modzip.MaxGoMod)
		return modfile.ModulePath(data)
	}
	return d.ZipModule(v).Path
}

// Inside returns the module version that a zip has its files under, the zero one where it cannot be read.
func (d *Dir) ZipModule(v Version) (m module.Version) {
	file, size, err := d.Open(v.Zip)
	if err != nil {
		return m
	}
	defer func() { _ = file.Close() }()
	z, err := zip.NewReader(file, size)
	if err != nil || len(z.File) == 0 {
		return m
	}
	path, rest, _ := strings.Cut(z.File[0].Name, "@")
	version, _, _ := strings.Cut(rest, "/")
	return module.Version{Path: path, Version: version}
}
