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
	"sync"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	modzip "golang.org/x/mod/zip"
)

// store is a directory tree laid out by module path. A store may coincide with the source, lie inside
// it, or contain it.
type store struct {
	dir    string // the store's root relative to the source; empty unless the store is inside it
	prefix string // the source's path within the store, with a trailing slash; empty unless the store contains the source
	sums   sumFiles
}

// pathOf derives v's module path from its directory. It fails if the result is invalid or v is
// outside the store.
func (s store) pathOf(v Version) (path string, ok bool) {
	rest, ok := strings.CutPrefix(v.dir+"/", strings.TrimPrefix(s.dir+"/", "/"))
	if v.dir == "." {
		rest = ""
	}
	path = unescape(module.UnescapePath, strings.TrimSuffix(s.prefix+rest, "/"))
	return path, ok && module.CheckPath(path) == nil
}

var errFound = errors.New("found")

// findFirstStore records the store of the first zip whose module path matches its directory. If
// there is no such zip, it treats d itself as the store.
func (d *Dir) findFirstStore(ctx context.Context) error {
	err := d.locate(ctx, func(v Version) bool { return v.Zip != "" })
	if err == nil {
		d.stores = []store{{sums: rootSums{d.root}}}
	}
	if errors.Is(err, errFound) {
		return nil
	}
	return err
}

// locate records the store of the first accepted version whose module path matches its directory,
// and then returns errFound.
func (d *Dir) locate(ctx context.Context, accept func(Version) bool) error {
	return d.walk(ctx, visitor{locating: true, onError: func(string, error) {}, do: func(v Version) error {
		if accept(v) {
			if path, _ := d.declaredPath(v); d.addStore(v, path) {
				return errFound
			}
		}
		return nil
	}})
}

// layout maps the directories of a source to module paths.
type layout struct {
	declaredPath func(Version) (string, error) // the module path in a version's files, or ""
	sumsOf       func(store) sumFiles

	mu        sync.Mutex
	stores    []store // stores found so far, innermost first; guarded by mu
	confirmed string  // the last directory whose module path was checked against its files; guarded by mu
}

// pathOf returns v's module path, or "" if unknown. It adds v's store if its files show a new one.
func (l *layout) pathOf(v Version) (string, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	path := l.knownPath(v)
	if path != "" && (v.dir == l.confirmed || !endsInModulePath(path)) {
		return path, nil
	}
	declared, err := l.declared(v)
	switch {
	case err != nil:
		return "", err
	case declared == "" && (path != "" || module.CheckPath(unescape(module.UnescapePath, v.dir)) == nil): // a guess could send part of a private name to the checksum database
		return "", errUndeclared
	case declared != path && l.addStore(v, declared):
		path = l.knownPath(v)
	}
	l.confirmed = v.dir
	return path, nil
}

var errUndeclared = errors.New("the module path is unknown, because neither the zip nor the go.mod is valid")

func (l *layout) knownPath(v Version) string {
	for _, s := range l.stores {
		if path, ok := s.pathOf(v); ok {
			return path
		}
	}
	return ""
}

// endsInModulePath reports whether the first elements of path may be the directory of another store.
func endsInModulePath(path string) bool {
	_, rest, ok := strings.Cut(path, "/")
	return ok && (module.CheckPath(rest) == nil || endsInModulePath(rest))
}

// declared returns the module path in v's zip, or else in its go.mod, or "". An error matches ErrUnavailable.
func (l *layout) declared(v Version) (string, error) {
	path, err := l.declaredPath(v)
	if errors.Is(err, ErrUnavailable) {
		return "", err
	}
	if module.CheckPath(path) != nil && v.Zip != "" && v.Mod != "" {
		v.Zip = ""
		return l.declared(v)
	}
	return path, nil
}

// addStore infers and records the store that contains v, by matching v's directory against its
// declared module path. It reports whether they match.
func (l *layout) addStore(v Version, path string) bool {
	dir := strings.ReplaceAll(v.dir, "%21", "!")
	if module.CheckPath(path) != nil {
		return false
	}
	escaped, _ := module.EscapePath(path)
	for _, modulePath := range []string{escaped, path} {
		var s store
		if start, ok := cutPathSuffix(dir, modulePath); ok {
			s.dir = start
		} else if start, ok := cutPathSuffix(modulePath, dir); ok {
			s.prefix = start + "/"
		} else {
			continue
		}
		s.sums = l.sumsOf(s)
		l.stores = append(l.stores, s)
		slices.SortStableFunc(l.stores, func(a, b store) int { return cmp.Compare(len(b.dir), len(a.dir)) })
		return true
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

// sumsOf opens the root of s, to read its sumdb files. On failure, it uses d.root.
func (d *Dir) sumsOf(s store) sumFiles {
	var root *os.Root
	if s.dir != "" {
		root, _ = d.root.OpenRoot(filepath.FromSlash(s.dir))
	} else if top, ok := strings.CutSuffix(filepath.ToSlash(d.Name)+"/", "/"+s.prefix); ok && s.prefix != "" {
		root, _ = os.OpenRoot(filepath.FromSlash(top))
	}
	if root == nil {
		return rootSums{d.root}
	}
	d.roots = append(d.roots, root)
	return rootSums{root}
}

// declaredPath returns the module path declared by v's zip, or by its go.mod if it has no zip.
func (d *Dir) declaredPath(v Version) (string, error) {
	if v.Zip == "" {
		data, err := ReadFile(d, v.Mod, modzip.MaxGoMod)
		return modfile.ModulePath(data), err
	}
	return d.ZipModule(v).Path, nil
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
