package modfolder

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

var errLink = errors.New("symbolic links to directories are not followed; import the target separately")

// Each implements [Source]. It also calls onError for unreadable directories, and for symbolic
// links to directories that the walk does not otherwise reach.
func (d *Dir) Each(ctx context.Context, do func(Version) error, onError func(name string, err error)) error {
	return d.walk(ctx, visitor{do: do, onError: onError})
}

func (d *Dir) walk(ctx context.Context, v visitor) error {
	v.layout = &d.layout
	return (&walk{Dir: d, visitor: v, ctx: ctx}).walkDir(".")
}

type walk struct {
	*Dir
	visitor

	ctx context.Context //nolint:containedctx // lives only as long as one walk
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
	var files []string
	for _, e := range entries {
		if !e.IsDir() {
			files = append(files, e.Name())
		}
	}
	if visited, err := w.visitDir(dir, files); visited {
		return err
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
