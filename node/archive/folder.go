package archive

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/ringmod/ringmod/internal/sysfile"
)

// folder is a Store in a folder, which several machines may have mounted. Files are written
// beside it and linked to their names.
type dirStore struct {
	root      string
	cleanOnce func() // removes what writers have left behind that died
}

// leftover is how old a file of a writer is that no longer lives.
const staleTempAge = 24 * time.Hour

func openDir(root string) Store {
	f := &dirStore{root: filepath.Clean(root)}
	f.cleanOnce = sync.OnceFunc(f.removeStaleTemps)
	return f
}

func (f *dirStore) path(op, name string) (string, error) {
	return filepath.Join(f.root, filepath.FromSlash(name)), checkName(op, name)
}

func (f *dirStore) Open(_ context.Context, name string) (*Object, error) {
	path, err := f.path("open", name)
	if err != nil {
		return nil, err
	}
	file, err := sysfile.Open(path)
	if err != nil {
		return nil, f.failure(err)
	}
	info, err := file.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = notExist(name)
	}
	if err != nil {
		_ = file.Close()
		return nil, err
	}
	return &Object{Info: infoOf(name, info), Body: file}, nil
}

func infoOf(name string, info fs.FileInfo) Info {
	return Info{Name: name, Size: info.Size(), Modified: info.ModTime()}
}

// failure says of a folder that is missing as a whole that it is, which is no absence of a file.
func (f *dirStore) failure(err error) error {
	if errors.Is(err, syscall.EROFS) {
		return fmt.Errorf("%w: mount it read-write; under systemd, add ReadWritePaths=%s to the unit", err, f.root)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if _, statErr := os.Stat(f.root); statErr != nil {
		return fmt.Errorf("the archive directory does not exist; create or mount it: %v", statErr) //nolint:errorlint // it is no ErrNotExist
	}
	return err
}

func (f *dirStore) Create(ctx context.Context, name string, content *io.SectionReader) (*Info, error) {
	path, err := f.path("create", name)
	if err != nil {
		return nil, err
	}
	if info, err := os.Stat(path); err == nil {
		existing := infoOf(name, info)
		return &existing, nil
	}
	temp, err := f.writeTemp(io.NewSectionReader(content, 0, content.Size()))
	if err != nil {
		return nil, err
	}
	defer sysfile.Remove(temp) //nolint:errcheck // else it is a leftover
	if err := mkdirAll(filepath.Dir(path)); err != nil {
		return nil, err
	}
	err = os.Link(temp, path)
	if err != nil && !errors.Is(err, fs.ErrExist) { // a file system without links, or a lost answer
		err = f.renameNew(ctx, temp, path)
	}
	pathInfo, statErr := os.Stat(path)
	tempInfo, _ := os.Stat(temp) // gone when it was renamed
	switch {
	case err == nil, statErr == nil && tempInfo != nil && os.SameFile(pathInfo, tempInfo):
		return nil, syncDir(filepath.Dir(path))
	case statErr == nil:
		existing := infoOf(name, pathInfo)
		return &existing, nil
	default:
		return nil, err
	}
}

// renameNew renames a file to a name that no other has.
func (f *dirStore) renameNew(ctx context.Context, temp, path string) error {
	unlock, err := f.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return cmp.Or(err, fs.ErrExist)
	}
	return sysfile.Rename(temp, path)
}

// write puts content into a new file among the aids, durably.
func (f *dirStore) writeTemp(content io.Reader) (temp string, err error) {
	if err := f.makeAuxDir(); err != nil {
		return "", err
	}
	f.cleanOnce()
	temp = filepath.Join(f.root, auxDir, "new-"+rand.Text())
	file, err := sysfile.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666) // by the umask: a web server may read it
	if err != nil {
		return "", f.failure(err)
	}
	_, err = io.Copy(file, content)
	if err = errors.Join(err, file.Sync(), file.Close()); err != nil {
		return "", errors.Join(err, sysfile.Remove(temp))
	}
	return temp, nil
}

// makeAids creates the folder of aids, but not the one of the archive: where a disk is not
// mounted, files would lie in its place.
func (f *dirStore) makeAuxDir() error {
	if err := os.Mkdir(filepath.Join(f.root, auxDir), 0o777); err != nil && !errors.Is(err, fs.ErrExist) {
		return f.failure(err)
	}
	return nil
}

func (f *dirStore) removeStaleTemps() {
	entries, _ := os.ReadDir(filepath.Join(f.root, auxDir))
	for _, e := range entries {
		if info, err := e.Info(); err == nil && e.Name() != lockName && time.Since(info.ModTime()) > staleTempAge {
			_ = sysfile.Remove(filepath.Join(f.root, auxDir, e.Name()))
		}
	}
}

// makeFolders is os.MkdirAll, durably.
func mkdirAll(dir string) error {
	err := os.Mkdir(dir, 0o777)
	switch {
	case errors.Is(err, fs.ErrExist):
		return nil
	case errors.Is(err, fs.ErrNotExist) && filepath.Dir(dir) != dir:
		if err := mkdirAll(filepath.Dir(dir)); err != nil {
			return err
		}
		return mkdirAll(dir)
	case err != nil:
		return err
	}
	return syncDir(filepath.Dir(dir))
}

// syncFolder makes the names in a folder durable.
func syncDir(name string) error {
	if err := sysfile.SyncFolder(name); !errors.Is(err, syscall.EINVAL) { // which some network file systems answer
		return err
	}
	return nil
}

const (
	lockName         = "lock" // of the file that is locked for updates
	lockPollInterval = 2 * time.Millisecond
)

// lock keeps all others from updating, on other machines, too, where the file system has locks.
func (f *dirStore) lock(ctx context.Context) (unlock func(), err error) {
	if err := f.makeAuxDir(); err != nil {
		return nil, err
	}
	file, err := sysfile.OpenFile(filepath.Join(f.root, auxDir, lockName), os.O_RDWR|os.O_CREATE, 0o666)
	if err != nil {
		return nil, f.failure(err)
	}
	for {
		locked, err := sysfile.TryLock(file)
		switch {
		case err != nil:
			_ = file.Close()
			return nil, fmt.Errorf("locking %s: %w", file.Name(), err)
		case locked:
			return func() { _ = file.Close() }, nil
		}
		select {
		case <-time.After(lockPollInterval):
		case <-ctx.Done():
			_ = file.Close()
			return nil, ctx.Err()
		}
	}
}

func (f *dirStore) Update(ctx context.Context, name string, change func([]byte) []byte) error {
	path, err := f.path("update", name)
	if err != nil {
		return err
	}
	unlock, err := f.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	old, err := sysfile.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	updated := change(old)
	if err == nil && bytes.Equal(updated, old) || err != nil && updated == nil {
		return nil
	}
	temp, err := f.writeTemp(bytes.NewReader(updated))
	if err != nil {
		return err
	}
	if err = mkdirAll(filepath.Dir(path)); err == nil {
		err = sysfile.Rename(temp, path)
	}
	if err != nil {
		return errors.Join(err, sysfile.Remove(temp))
	}
	return syncDir(filepath.Dir(path))
}

func (f *dirStore) Remove(_ context.Context, name string) error {
	path, err := f.path("remove", name)
	if err == nil {
		err = f.failure(sysfile.Remove(path))
	}
	if err != nil && errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (f *dirStore) List(ctx context.Context, prefix, after string) iter.Seq2[Info, error] {
	return func(yield func(Info, error) bool) {
		w := &walk{ctx, f.root, prefix, after, yield}
		if _, err := os.Stat(f.root); err != nil {
			yield(Info{}, f.failure(err))
			return
		}
		w.dir("")
	}
}

// walk is one listing of a folder.
type walk struct {
	ctx           context.Context //nolint:containedctx // of the one call
	root          string
	prefix, after string
	yield         func(Info, error) bool
}

// folder visits what is below a folder, whose name is "" or ends in a slash. It reports whether
// to go on.
func (w *walk) dir(name string) bool {
	entries, err := os.ReadDir(filepath.Join(w.root, filepath.FromSlash(name)))
	if err == nil {
		err = w.ctx.Err()
	}
	if err != nil {
		return errors.Is(err, fs.ErrNotExist) || w.fail(err)
	}
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = path.Join(name, e.Name())
		if e.IsDir() { // as it stands in the names of its files, which gives their order
			names[i] += "/"
		}
	}
	slices.Sort(names)
	for _, child := range names {
		if !w.visit(child) {
			return false
		}
	}
	return true
}

func (w *walk) fail(err error) bool {
	w.yield(Info{}, err)
	return false
}

func (w *walk) visit(name string) bool {
	isDir := strings.HasSuffix(name, "/")
	switch {
	case strings.HasPrefix(name, "."):
		return true
	case isDir && (strings.HasPrefix(name, w.prefix) || strings.HasPrefix(w.prefix, name)) && (name > w.after || strings.HasPrefix(w.after, name)):
		return w.dir(name)
	case isDir || !strings.HasPrefix(name, w.prefix) || name <= w.after:
		return true
	}
	info, err := os.Stat(filepath.Join(w.root, filepath.FromSlash(name)))
	if errors.Is(err, fs.ErrNotExist) || err == nil && !info.Mode().IsRegular() {
		return true // removed since
	}
	if err != nil {
		return w.fail(err)
	}
	return w.yield(infoOf(name, info), nil)
}
