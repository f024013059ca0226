// Package modfolder finds module versions in module caches and in the storage of other proxies.
//
// It supports github.com/goproxy/goproxy, Athens and the GOPROXY layout, and detects the layout
// from the content. One directory may contain several stores (trees laid out by module path). The
// package never writes to the directory, and does not follow symbolic links out of [Dir.Name].
package modfolder

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
)

// Dir is an open directory that contains module versions.
type Dir struct {
	// Name is the absolute path of the directory that is searched. It may differ from the path
	// passed to Open: for a GOPATH, for example, it is the download cache.
	Name string

	root  *os.Root
	files fs.FS

	mu     sync.Mutex
	stores []store // stores found so far, innermost first; guarded by mu
}

// storeSubdirs are the store's paths in a GOPATH, GOMODCACHE, GOMODCACHE/cache or --data-dir.
var storeSubdirs = []string{"pkg/mod/cache/download", "cache/download", "download", "objects"} //nolint:gochecknoglobals // constant

// Open opens a directory that is a module store, contains stores, or is part of one.
func Open(ctx context.Context, name string) (*Dir, error) {
	name, err := filepath.Abs(name)
	if err != nil {
		return nil, err
	}
	if filepath.Base(name) == "@v" {
		name = filepath.Dir(name)
	}
	for _, sub := range storeSubdirs {
		if dir := filepath.Join(name, filepath.FromSlash(sub)); isStoreRoot(ctx, dir) {
			name = dir
			break
		}
	}
	root, err := os.OpenRoot(name)
	if err != nil {
		return nil, err
	}
	d := &Dir{Name: name, root: root, files: root.FS()}
	if err := d.findFirstStore(ctx); err != nil {
		_ = d.Close()
		return nil, err
	}
	return d, nil
}

// isStoreRoot reports whether dir exists and is not itself part of a module path. Its name is not
// enough to tell, because a module path may also contain "objects" or "download".
func isStoreRoot(ctx context.Context, dir string) bool {
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return false
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return true // Open reports the error
	}
	d := &Dir{Name: dir, root: root, files: root.FS()}
	defer func() { _ = d.Close() }()
	w := &walk{Dir: d, ctx: ctx, locating: true, onError: func(string, error) {}, do: func(v Version) error {
		if d.addStore(v) {
			return errFound
		}
		return nil
	}}
	// A directory that contains @v is a module, even if its go.mod has another path (a fork).
	return !w.hasDir("@v") && (!errors.Is(w.walkDir("."), errFound) || d.stores[0].prefix == "")
}

func (d *Dir) hasDir(name string) bool {
	info, err := d.root.Stat(filepath.FromSlash(name))
	return err == nil && info.IsDir()
}

// Close closes the directory.
func (d *Dir) Close() error {
	for _, s := range d.stores {
		if s.sums != d.root {
			_ = s.sums.Close()
		}
	}
	return d.root.Close()
}

// Open opens a file named in a [Version], and returns its size.
func (d *Dir) Open(name string) (*os.File, int64, error) {
	info, err := d.root.Stat(filepath.FromSlash(name))
	if err != nil {
		return nil, 0, simplifyError(err)
	}
	if !info.Mode().IsRegular() {
		return nil, 0, errors.New("not a regular file")
	}
	file, err := d.root.Open(filepath.FromSlash(name))
	if err != nil {
		return nil, 0, simplifyError(err)
	}
	return file, info.Size(), nil
}

// ReadFile reads a file named in a [Version]. It fails if the file is larger than limit bytes.
func (d *Dir) ReadFile(name string, limit int64) ([]byte, error) {
	file, size, err := d.Open(name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()
	if size > limit {
		return nil, fmt.Errorf("the file is %d bytes, larger than the go command accepts", size)
	}
	return io.ReadAll(io.LimitReader(file, limit))
}

// simplifyError removes the path from a file error, because callers report it themselves.
func simplifyError(err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err
	}
	if strings.Contains(err.Error(), "escapes") { // package os does not export this error
		return errors.New("symbolic link points outside the directory")
	}
	return err
}
