// Package modfolder finds module versions in module caches and in the storage of other proxies.
//
// It supports github.com/goproxy/goproxy, Athens and the GOPROXY layout, and detects the layout
// from the content. One directory or bucket may contain several stores (trees laid out by module
// path). The package never writes to them, and does not follow symbolic links out of [Dir.Name].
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

	"github.com/ringmod/ringmod/internal/target"
)

// Source is a directory or bucket that contains module versions. The names of files come from a [Version].
type Source interface {
	// Each calls do for each version, and onError for each entry that may be a version but is
	// unusable. It stops when do returns an error or ctx is canceled.
	Each(ctx context.Context, do func(Version) error, onError func(name string, err error)) error
	// Stream opens a file for sequential reading, and returns its size.
	Stream(name string) (io.ReadCloser, int64, error)
	// Open opens a file for random access, and returns its size. It may be much slower than Stream.
	Open(name string) (File, int64, error)
	// Proof returns a checksum database file, or nil if the source does not have it.
	Proof(t target.Target) []byte
}

// File is an open file on this machine.
type File interface {
	io.ReaderAt
	io.Closer
	// Name returns a path from which the file can be opened again.
	Name() string
}

// Dir is a [Source] in the file system.
type Dir struct {
	layout

	// Name is the absolute path of the directory that is searched. It may differ from the path
	// passed to Open: for a GOPATH, for example, it is the download cache.
	Name string

	root  *os.Root
	files fs.FS
	roots []*os.Root // opened for checksum database files; guarded by mu
}

func newDir(name string, root *os.Root) *Dir {
	d := &Dir{Name: name, root: root, files: root.FS()}
	d.layout = layout{declaredPath: d.declaredPath, sumsOf: d.sumsOf}
	return d
}

// storeSubdirs are the store's paths in a GOPATH, GOMODCACHE, GOMODCACHE/cache or --data-dir.
var storeSubdirs = []string{"pkg/mod/cache/download", "cache/download", "download", "objects"}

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
	d := newDir(name, root)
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
	d := newDir(dir, root)
	defer func() { _ = d.Close() }()
	// A directory that contains @v is a module, even if its go.mod has another path (a fork).
	return !d.hasDir("@v") && (!errors.Is(d.locate(ctx, func(Version) bool { return true }), errFound) || d.stores[0].prefix == "")
}

func (d *Dir) hasDir(name string) bool {
	info, err := d.root.Stat(filepath.FromSlash(name))
	return err == nil && info.IsDir()
}

// Close closes the directory.
func (d *Dir) Close() error {
	for _, root := range d.roots {
		_ = root.Close()
	}
	return d.root.Close()
}

// Open implements [Source].
func (d *Dir) Open(name string) (File, int64, error) { return d.open(name) }

// Stream implements [Source].
func (d *Dir) Stream(name string) (io.ReadCloser, int64, error) { return d.open(name) }

func (d *Dir) open(name string) (*os.File, int64, error) {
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
func ReadFile(s Source, name string, limit int64) ([]byte, error) {
	file, size, err := s.Stream(name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()
	if size > limit {
		return nil, tooLarge(size)
	}
	return io.ReadAll(io.LimitReader(file, limit))
}

func tooLarge(size int64) error {
	return fmt.Errorf("the file is %d bytes, larger than the go command accepts", size)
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
