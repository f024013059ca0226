package sysfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/windows"
)

// OpenFile, ReadFile, Remove and Rename use os.Root, because it opens files with FILE_SHARE_DELETE,
// and renames and removes them with POSIX semantics.

// OpenFile is like os.OpenFile, but the file can be renamed or removed while it is open.
func OpenFile(name string, flag int, mode fs.FileMode) (f *os.File, err error) {
	err = inDir("open", name, func(dir *os.Root, base string) error {
		f, err = dir.OpenFile(base, flag, mode)
		return err
	})
	return f, err
}

// ReadFile is like os.ReadFile, but the file can be renamed or removed while it is read.
func ReadFile(name string) (data []byte, err error) {
	err = inDir("open", name, func(dir *os.Root, base string) error {
		data, err = dir.ReadFile(base)
		return err
	})
	return data, err
}

// Remove is like os.Remove, but also works on a file that OpenFile has opened.
func Remove(name string) error {
	return inDir("remove", name, func(dir *os.Root, base string) error { return dir.Remove(base) })
}

// Rename is like os.Rename, but within a volume also works on files that OpenFile has opened.
func Rename(from, to string) error {
	dir, source := filepath.Split(from)
	for {
		target, err := filepath.Rel(dir, to)
		if err != nil { // the destination is on another volume
			return os.Rename(from, to)
		}
		if filepath.IsLocal(target) {
			return rename(dir, source, target)
		}
		dir = filepath.Clean(dir)
		source, dir = filepath.Join(filepath.Base(dir), source), filepath.Dir(dir)
	}
}

func rename(dir, from, to string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	err = retrySharing(func() error { return root.Rename(from, to) })
	if opErr, ok := errors.AsType[*os.LinkError](err); ok {
		return &os.LinkError{Op: "rename", Old: filepath.Join(dir, from), New: filepath.Join(dir, to), Err: opErr.Err}
	}
	return err
}

// inDir calls do() with the named file's directory and base name, and retries after a sharing
// violation. A path error is rewritten to report op and the full name.
func inDir(op, name string, do func(dir *os.Root, base string) error) error {
	dir, err := os.OpenRoot(filepath.Dir(name))
	if err == nil {
		defer dir.Close()
		err = retrySharing(func() error { return do(dir, filepath.Base(name)) })
	} else if info, statErr := os.Stat(filepath.Dir(name)); statErr == nil && !info.IsDir() {
		err = &fs.PathError{Err: windows.ERROR_PATH_NOT_FOUND} // the error that package os returns
	}
	if opErr, ok := errors.AsType[*fs.PathError](err); ok {
		return &fs.PathError{Op: op, Path: name, Err: opErr.Err}
	}
	return err
}

// sharingTimeout limits retries while a program such as a virus scanner has a file locked.
const sharingTimeout = time.Second

func retrySharing(do func() error) error {
	for pause := time.Millisecond; ; pause *= 2 {
		err := do()
		if !errors.Is(err, windows.ERROR_SHARING_VIOLATION) || pause > sharingTimeout/2 {
			return err
		}
		time.Sleep(pause)
	}
}

// Sync flushes a file, including data written through other handles. f may be read-only.
func Sync(f *os.File) error {
	writable, err := OpenFile(f.Name(), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return errors.Join(writable.Sync(), writable.Close())
}

func reopened(f *os.File) (*os.File, error) {
	if err := f.Close(); err != nil {
		return nil, err
	}
	return OpenFile(f.Name(), os.O_RDWR, 0)
}

// TryLock takes an exclusive lock on f, or returns false if another handle holds it. The lock is
// released when f is closed or the process exits.
func TryLock(f *os.File) (bool, error) {
	err := windows.LockFileEx(windows.Handle(f.Fd()), windows.LOCKFILE_EXCLUSIVE_LOCK|windows.LOCKFILE_FAIL_IMMEDIATELY, 0, 1, 0, new(windows.Overlapped))
	if errors.Is(err, windows.ERROR_LOCK_VIOLATION) || errors.Is(err, windows.ERROR_IO_PENDING) {
		return false, nil
	}
	return err == nil, err
}

// Unlock releases the lock taken by TryLock.
func Unlock(f *os.File) error {
	return windows.UnlockFileEx(windows.Handle(f.Fd()), 0, 1, 0, new(windows.Overlapped))
}

// SyncDir does nothing, because the NTFS journal preserves the order of directory changes.
func SyncDir(string) error { return nil }
