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

// store is a directory tree laid out by module path. A store may coincide with the Dir, lie inside
// it, or contain it.
type store struct {
	dir    string   // the store's root relative to the Dir; empty unless the store is inside it
	prefix string   // the Dir's path within the store, with a trailing slash; empty unless the store contains the Dir
	sums   *os.Root // root from which the store's sumdb directory is read
}

// pathOf derives v's module path from its directory. It fails if the result is invalid or v is
// outside the store.
func (s store) pathOf(v Version) (path string, ok bool) {
	rest, ok := strings.CutPrefix(v.dir+"/", strings.TrimPrefix(s.dir+"/", "/"))
	if v.dir == "." {
		rest = ""
	}
	path = unescapePath(strings.TrimSuffix(s.prefix+rest, "/"))
	return path, ok && module.CheckPath(path) == nil
}

var errFound = errors.New("found")

// findFirstStore records the store of the first zip whose module path matches its directory. If
// there is no such zip, it treats d itself as the store.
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

// pathOf returns v's module path, or "" if unknown. It adds v's store if no known store fits.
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

// addStore infers and records the store that contains v, by matching v's directory against its
// declared module path. It reports whether they match.
func (d *Dir) addStore(v Version) bool {
	dir := strings.ReplaceAll(v.dir, "%21", "!")
	path := d.declaredPath(v)
	escaped, err := module.EscapePath(path)
	if err != nil {
		return false // the node reports the invalid file when it is imported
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

// isSumdbDir reports whether a directory holds checksum database files rather than modules.
func (d *Dir) isSumdbDir(name string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if name == "sumdb" { // if the Dir is inside a store, sumdb is part of a module path
		return !d.hasDir("sumdb/@v") && !slices.ContainsFunc(d.stores, func(s store) bool { return s.prefix != "" })
	}
	return slices.ContainsFunc(d.stores, func(s store) bool { return name == s.dir+"/sumdb" })
}

// cutPathSuffix is like strings.CutSuffix for whole path elements. The suffix "." always matches.
func cutPathSuffix(full, suffix string) (start string, ok bool) {
	if suffix == "" || suffix == "." {
		return full, true
	}
	start, ok = strings.CutSuffix("/"+full, "/"+suffix)
	return strings.Trim(start, "/"), ok
}

// sumsAt opens the given store inside d, to read its sumdb files. On failure, it returns d.root.
func (d *Dir) sumsAt(store string) *os.Root {
	if store == "" {
		return d.root
	}
	if root, err := d.root.OpenRoot(filepath.FromSlash(store)); err == nil {
		return root
	}
	return d.root
}

// sumsAbove is like sumsAt for a store that contains d. prefix is d's path within the store.
func (d *Dir) sumsAbove(prefix string) *os.Root {
	if top, ok := strings.CutSuffix(filepath.ToSlash(d.Name), "/"+prefix); ok {
		if root, err := os.OpenRoot(filepath.FromSlash(top)); err == nil {
			return root
		}
	}
	return d.root
}

// declaredPath returns the module path declared by v's zip, or by its go.mod if it has no zip. It
// returns "" on an error.
func (d *Dir) declaredPath(v Version) string {
	if v.Zip == "" {
		data, _ := d.ReadFile(v.Mod, modzip.MaxGoMod)
		return modfile.ModulePath(data)
	}
	return d.ZipModule(v).Path
}

// ZipModule returns the module version that prefixes the file names in v's zip, or the zero value
// if the zip cannot be read.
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
