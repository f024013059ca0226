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
	at     string   // in the Folder, "" = all of it
	prefix string   // of all module paths, escaped, where the Folder is a part of the store; ends in a slash
	sums   *os.Root // of its checksum databases
}

// pathOf returns the module path that a version has by the names of its folders.
func (s store) pathOf(v Version) (path string, ok bool) {
	rest, ok := strings.CutPrefix(v.dir+"/", strings.TrimPrefix(s.at+"/", "/"))
	if v.dir == "." {
		rest = ""
	}
	path = unescapePath(strings.TrimSuffix(s.prefix+rest, "/"))
	return path, ok && module.CheckPath(path) == nil
}

var errFound = errors.New("found")

// findFirst finds out by the first zip where in a store the folder is.
func (f *Folder) findFirst(ctx context.Context) error {
	w := &walk{Folder: f, ctx: ctx, unplaced: true, odd: func(string, error) {}}
	w.do = func(v Version) error {
		if v.Zip == "" || !f.addStore(v) {
			return nil
		}
		return errFound
	}
	err := w.folder(".")
	if err == nil {
		f.stores = []store{{sums: f.root}}
	}
	if errors.Is(err, errFound) {
		return nil
	}
	return err
}

// pathOf returns the module path of a version, "" where its folder is not named as a module.
func (f *Folder) pathOf(v Version) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	for range 2 {
		for _, s := range f.stores {
			if path, ok := s.pathOf(v); ok {
				return path
			}
		}
		if !f.addStore(v) {
			break
		}
	}
	return ""
}

// addStore finds the store that a version is in, by what its files say of its module.
func (f *Folder) addStore(v Version) bool {
	at := strings.ReplaceAll(v.dir, "%21", "!")
	path := f.pathInside(v)
	escaped, err := module.EscapePath(path)
	if err != nil {
		return false // the node says what is wrong with the zip
	}
	for _, whole := range []string{escaped, path} {
		if start, ok := cutPath(at, whole); ok {
			f.stores = append(f.stores, store{at: start, sums: f.sumsAt(start)})
			slices.SortStableFunc(f.stores, func(a, b store) int { return cmp.Compare(len(b.at), len(a.at)) })
			return true
		}
		if start, ok := cutPath(whole, at); ok {
			f.stores = append(f.stores, store{prefix: start + "/", sums: f.sumsAbove(start)})
			return true
		}
	}
	return false
}

// isSums reports whether a folder has the records of checksum databases, and no modules.
func (f *Folder) isSums(name string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if name == "sumdb" { // in a part of a store, it is an element of module paths
		return !f.hasDir("sumdb/@v") && !slices.ContainsFunc(f.stores, func(s store) bool { return s.prefix != "" })
	}
	return slices.ContainsFunc(f.stores, func(s store) bool { return name == s.at+"/sumdb" })
}

// cutPath cuts the elements of end from the end of whole.
func cutPath(whole, end string) (start string, ok bool) {
	if end == "" || end == "." {
		return whole, true
	}
	start, ok = strings.CutSuffix("/"+whole, "/"+end)
	return strings.Trim(start, "/"), ok
}

// sumsAt returns the folder with the records of checksum databases, which lie at the top of a store.
func (f *Folder) sumsAt(store string) *os.Root {
	if store == "" {
		return f.root
	}
	if root, err := f.root.OpenRoot(filepath.FromSlash(store)); err == nil {
		return root
	}
	return f.root
}

// sumsAbove is sumsAt for a store that the folder is a part of.
func (f *Folder) sumsAbove(part string) *os.Root {
	if top, ok := strings.CutSuffix(filepath.ToSlash(f.Name), "/"+part); ok {
		if root, err := os.OpenRoot(filepath.FromSlash(top)); err == nil {
			return root
		}
	}
	return f.root
}

// pathInside returns the module path that a zip has its files under, or which a go.mod names; "" where
// neither can be read.
func (f *Folder) pathInside(v Version) string {
	if v.Zip == "" {
		data, _ := f.ReadFile(v.Mod, modzip.MaxGoMod)
		return modfile.ModulePath(data)
	}
	return f.Inside(v).Path
}

// Inside returns the module version that a zip has its files under, the zero one where it cannot be read.
func (f *Folder) Inside(v Version) (m module.Version) {
	file, size, err := f.Open(v.Zip)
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
