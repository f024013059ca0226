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

	"github.com/ringmod/ringmod/internal/textfmt"
)

// Version is a module version and the paths of its files in the Dir. A missing file has path "".
type Version struct {
	Module module.Version

	Info, Mod, Zip string
	Hash           string // the .ziphash file, which contains the zip's h1: hash

	dir string // the module's directory
}

var (
	errLink = errors.New("symbolic links to directories are not followed; import the target separately")
	errPath = errors.New("the directory name is not a valid module path")
)

// Each calls the function do for each version in the directory. It calls onError for unreadable
// directories, invalid module paths, and symbolic links to directories that the walk does not
// otherwise reach. It stops when do returns an error or ctx is canceled.
func (d *Dir) Each(ctx context.Context, do func(Version) error, onError func(name string, err error)) error {
	w := &walk{Dir: d, ctx: ctx, do: do, onError: onError}
	return w.walkDir(".")
}

type walk struct {
	*Dir

	ctx     context.Context //nolint:containedctx // lives only as long as one walk
	do      func(Version) error
	onError func(name string, err error)

	locating bool // the walk is looking for a store, so w.do receives versions without a module path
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

// isModuleCache reports whether dir is a GOMODCACHE, most of which is extracted source code.
func (w *walk) isModuleCache(dir string, entries []fs.DirEntry) bool {
	if !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == "cache" }) {
		return false
	}
	info, err := w.root.Stat(filepath.FromSlash(path.Join(dir, "cache/lock")))
	return err == nil && info.Mode().IsRegular() && w.mayBeDir(path.Join(dir, "cache/download"))
}

// mayBeDir reports whether name is a directory or is inaccessible, like a link that leaves w.root.
func (w *walk) mayBeDir(name string) bool {
	info, err := w.root.Stat(name)
	return err != nil && !errors.Is(err, fs.ErrNotExist) || err == nil && info.IsDir()
}

// isTargetWalked reports whether a symlink points inside the Dir, to a path that is not hidden.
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

// isAthens reports whether a directory is a version in Athens storage.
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

// visitVersion sets v.Module and calls w.do, unless v is invalid or has neither .mod nor .zip.
func (w *walk) visitVersion(v *Version, name string) error {
	v.Module.Version = unescapeVersion(name)
	if module.CanonicalVersion(v.Module.Version) != v.Module.Version {
		return nil // a branch or commit query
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
		w.onError(cmp.Or(v.Zip, v.Mod), fmt.Errorf("%w: %s", errPath, textfmt.Line(err.Error(), 300)))
		return nil
	}
	return w.do(*v)
}

// unescapePath decodes a module path whose capitals are escaped with "!" or "%21", or not at all.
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
