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

	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/work"
)

// dirStore is a Store in a directory, which several machines may share. It writes each file to a
// temporary name and then links or renames it into place.
type dirStore struct {
	root        string
	prepareOnce func() // runs before the first write, which is the probe of a starting node
}

// The archive has private modules, so other accounts get no access. The umask decides on the group,
// through which other nodes or a web server may use it.
const (
	dirMode  = 0o770
	fileMode = 0o660
)

// staleTempAge is the age at which a temporary file is assumed to belong to a crashed writer.
const staleTempAge = 24 * time.Hour

func openDir(root string) Store {
	f := &dirStore{root: filepath.Clean(root)}
	f.prepareOnce = sync.OnceFunc(func() {
		f.restrict()
		f.removeStaleTemps()
	})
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

// failure adds advice to err if the file system is read-only or the archive's root is missing. In
// the latter case the result does not match fs.ErrNotExist, so it is not mistaken for an absent
// file.
func (f *dirStore) failure(err error) error {
	if errors.Is(err, syscall.EROFS) {
		return fmt.Errorf("%w: mount it read-write; under systemd, add ReadWritePaths=%s to the unit", err, f.root)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if _, statErr := os.Stat(f.root); statErr != nil {
		return fmt.Errorf("the archive directory does not exist; create or mount it: %v", statErr) //nolint:errorlint // must not match fs.ErrNotExist
	}
	return err
}

func (f *dirStore) Create(ctx context.Context, name string, content *io.SectionReader) (*Info, error) {
	path, err := f.path("create", name)
	if err != nil {
		return nil, err
	}
	if info, err := os.Stat(path); err == nil {
		return syncExisting(name, path, info)
	}
	temp, err := f.writeTemp(io.NewSectionReader(content, 0, content.Size()))
	if err != nil {
		return nil, err
	}
	defer sysfile.Remove(temp) //nolint:errcheck // removeStaleTemps removes it later
	if err := mkdirAll(filepath.Dir(path)); err != nil {
		return nil, err
	}
	err = os.Link(temp, path)
	if err != nil && !errors.Is(err, fs.ErrExist) { // the file system has no hard links, or a network file system lost the server's response
		err = f.renameNew(ctx, temp, path)
	}
	pathInfo, statErr := os.Stat(path)
	tempInfo, _ := os.Stat(temp) // nil if it was renamed
	switch {
	case err == nil, statErr == nil && tempInfo != nil && os.SameFile(pathInfo, tempInfo):
		return nil, syncDir(filepath.Dir(path))
	case statErr == nil:
		return syncExisting(name, path, pathInfo)
	default:
		return nil, err
	}
}

// syncExisting returns the result of Create for a file that another writer has created. That writer
// may not have synced the directory yet.
func syncExisting(name, path string, info fs.FileInfo) (*Info, error) {
	if err := syncDir(filepath.Dir(path)); err != nil {
		return nil, err
	}
	existing := infoOf(name, info)
	return &existing, nil
}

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

func (f *dirStore) writeTemp(content io.Reader) (temp string, err error) {
	if err := f.makeAuxDir(); err != nil {
		return "", err
	}
	f.prepareOnce()
	temp = filepath.Join(f.root, auxDir, "new-"+rand.Text())
	file, err := sysfile.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, fileMode)
	if err != nil {
		return "", f.failure(err)
	}
	_, err = io.Copy(file, content)
	if err = errors.Join(err, file.Sync(), file.Close()); err != nil {
		return "", errors.Join(err, sysfile.Remove(temp))
	}
	return temp, nil
}

// makeAuxDir creates auxDir but never the archive's root. A missing root may be an unmounted
// volume, and files would end up on the wrong disk.
func (f *dirStore) makeAuxDir() error {
	if err := os.Mkdir(filepath.Join(f.root, auxDir), dirMode); err != nil && !errors.Is(err, fs.ErrExist) {
		return f.failure(err)
	}
	return nil
}

// restrict closes the directories that older releases left open to other accounts. Only the owner of
// a directory can do that, so a failure leaves it to the node that created it.
func (f *dirStore) restrict() {
	var names []string
	entries, _ := os.ReadDir(f.root)
	for _, e := range entries {
		isHost, isRecords := strings.Index(e.Name(), ".") > 0, strings.HasPrefix(e.Name(), ".ringmod")
		if (isHost || isRecords) && !e.Type().IsRegular() {
			names = append(names, e.Name())
		}
	}
	_ = sysfile.Restrict(f.root, sysfile.Others, names...)
}

func (f *dirStore) removeStaleTemps() {
	entries, _ := os.ReadDir(filepath.Join(f.root, auxDir))
	for _, e := range entries {
		if info, err := e.Info(); err == nil && e.Name() != lockName && time.Since(info.ModTime()) > staleTempAge {
			_ = sysfile.Remove(filepath.Join(f.root, auxDir, e.Name()))
		}
	}
}

// mkdirAll is like os.MkdirAll, but syncs the parent of each new directory.
func mkdirAll(dir string) error {
	err := os.Mkdir(dir, dirMode)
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

func syncDir(name string) error {
	if err := sysfile.SyncDir(name); !errors.Is(err, syscall.EINVAL) { // some network file systems cannot sync directories
		return err
	}
	return nil
}

const (
	lockName         = "lock" // the lock file in auxDir
	lockPollInterval = 2 * time.Millisecond
)

// lock acquires the archive-wide lock. It works across machines if the file system supports that.
func (f *dirStore) lock(ctx context.Context) (unlock func(), err error) {
	if err := f.makeAuxDir(); err != nil {
		return nil, err
	}
	file, err := sysfile.OpenFile(filepath.Join(f.root, auxDir, lockName), os.O_RDWR|os.O_CREATE, fileMode)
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
		if !work.Await(ctx, time.After(lockPollInterval)) {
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
	if err == nil || errors.Is(err, fs.ErrNotExist) { // another node may have removed it without syncing yet
		err = syncDir(filepath.Dir(path))
	}
	if errors.Is(err, fs.ErrNotExist) {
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

type walk struct {
	ctx           context.Context //nolint:containedctx // lives for one List call
	root          string
	prefix, after string
	yield         func(Info, error) bool
}

// dir visits the tree below name, which is "" or ends in a slash, and reports whether to continue.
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
		if e.IsDir() { // with the slash, a directory sorts like the names of its files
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
		return true // the file was removed in the meantime, or is not a regular file
	}
	if err != nil {
		return w.fail(err)
	}
	return w.yield(infoOf(name, info), nil)
}
