package modfolder

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/plain"
)

// Version is a version of a module, with the names of its files in the folder; "" where there is none.
type Version struct {
	Module module.Version

	Info, Mod, Zip string
	Hash           string // of the file with the h1: hash of the zip

	dir string // of the module
}

var (
	errLink = errors.New("symbolic links to directories are not followed; import the target separately")
	errPath = errors.New("the directory name is not a valid module path")
)

// Each calls do for each version in the folder, and odd for what looks like one and cannot be taken,
// until do returns an error, or ctx ends.
func (d *Dir) Each(ctx context.Context, do func(Version) error, onError func(name string, err error)) error {
	w := &walk{Dir: d, ctx: ctx, do: do, onError: onError}
	return w.walkDir(".")
}

type walk struct {
	*Dir

	ctx     context.Context //nolint:containedctx // of Each
	do      func(Version) error
	onError func(name string, err error)

	locating bool // it is not known yet where in a store the folder is
}

func (w *walk) walkDir(dir string) error {
	if err := w.ctx.Err(); err != nil {
		return err
	}
	entries, err := fs.ReadDir(w.files, dir)
	if err != nil {
		if dir == "." {
			return err
		}
		w.onError(dir, simplifyError(err))
		return nil
	}
	switch {
	case path.Base(dir) == "@v":
		return w.visitProxyDir(path.Dir(dir), dir, entries)
	case isAthens(path.Base(dir), entries):
		return w.visitAthensDir(dir, entries)
	}
	if w.isModuleCache(dir, entries) {
		return w.walkDir(path.Join(dir, "cache/download"))
	}
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		switch {
		case e.Type()&fs.ModeSymlink != 0 && w.mayBeDir(name):
			if !w.isTargetWalked(name) {
				w.onError(name, errLink)
			}
		case e.IsDir() && !w.isSumdbDir(name) && !strings.HasPrefix(e.Name(), "."):
			if err := w.walkDir(name); err != nil {
				return err
			}
		}
	}
	return nil
}

// isModuleCache reports whether a folder is the GOMODCACHE of a go command, which has the files of modules beside their zips.
func (w *walk) isModuleCache(dir string, entries []fs.DirEntry) bool {
	if !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == "cache" }) {
		return false
	}
	info, err := w.root.Stat(filepath.FromSlash(path.Join(dir, "cache/lock")))
	return err == nil && info.Mode().IsRegular() && w.mayBeDir(path.Join(dir, "cache/download"))
}

// isFolder reports whether a link leads to a folder, or out of this one.
func (w *walk) mayBeDir(name string) bool {
	info, err := w.root.Stat(name)
	return err != nil && !errors.Is(err, fs.ErrNotExist) || err == nil && info.IsDir()
}

// comesToo reports whether a link leads to a folder that is read under its own name.
func (w *walk) isTargetWalked(link string) bool {
	top, err := filepath.EvalSymlinks(w.Name)
	if err != nil {
		return false
	}
	resolved, err := filepath.EvalSymlinks(filepath.Join(top, filepath.FromSlash(link)))
	if err != nil {
		return false
	}
	resolved, err = filepath.Rel(top, resolved)
	return err == nil && filepath.IsLocal(resolved) && (resolved == "." || !strings.Contains("/"+filepath.ToSlash(resolved), "/."))
}

// versions reads a folder @v of the GOPROXY protocol.
func (w *walk) visitProxyDir(module, dir string, entries []fs.DirEntry) error {
	found := map[string]*Version{}
	for _, e := range entries {
		name := e.Name()
		dot := strings.LastIndexByte(name, '.')
		if dot <= 0 || e.IsDir() {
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
		default: // .lock, .partial, and what is half written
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

// isAthens reports whether a folder is that of a version in a store of Athens.
func isAthens(base string, entries []fs.DirEntry) bool {
	if version := unescapeVersion(base); module.CanonicalVersion(version) != version || version == "" {
		return false
	}
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		return !e.IsDir() && (e.Name() == "source.zip" || e.Name() == "go.mod" || e.Name() == base+".info")
	})
}

func (w *walk) visitAthensDir(dir string, entries []fs.DirEntry) error {
	v := &Version{dir: path.Dir(dir)}
	for _, e := range entries {
		switch name := path.Join(dir, e.Name()); {
		case e.IsDir():
		case e.Name() == "source.zip":
			v.Zip = name
		case e.Name() == "go.mod":
			v.Mod = name
		case strings.HasSuffix(e.Name(), ".info"):
			v.Info = name
		}
	}
	return w.visitVersion(v, path.Base(dir))
}

// version completes v by the names of its folder and files.
func (w *walk) visitVersion(v *Version, name string) error {
	v.Module.Version = unescapeVersion(name)
	if module.CanonicalVersion(v.Module.Version) != v.Module.Version {
		return nil // a branch, or a commit
	}
	if v.Mod == "" && v.Zip == "" {
		return nil
	}
	if w.locating {
		return w.do(*v)
	}
	if v.Module.Path = w.pathOf(*v); v.Module.Path == "" {
		v.Module.Path = unescapePath(v.dir)
	}
	if err := module.Check(v.Module.Path, v.Module.Version); err != nil {
		w.onError(cmp.Or(v.Zip, v.Mod), fmt.Errorf("%w: %s", errPath, plain.Line(err.Error(), 300)))
		return nil
	}
	return w.do(*v)
}

// unescapePath returns the module path that a folder is named for. Some stores escape capitals, with !
// or %21, and some do not.
func unescapePath(name string) string {
	name = strings.ReplaceAll(name, "%21", "!")
	if unescaped, err := module.UnescapePath(name); err == nil {
		return unescaped
	}
	return name
}

func unescapeVersion(name string) string {
	name = strings.ReplaceAll(name, "%21", "!")
	if unescaped, err := module.UnescapeVersion(name); err == nil {
		return unescaped
	}
	return name
}
