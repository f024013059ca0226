package sysfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/windows"
)

// What os.Root opens shares its deletion, and it renames and removes as POSIX has it.

// OpenFile is os.OpenFile.
func OpenFile(name string, flag int, mode fs.FileMode) (f *os.File, err error) {
	err = inDir("open", name, func(dir *os.Root, base string) error {
		f, err = dir.OpenFile(base, flag, mode)
		return err
	})
	return f, err
}

// ReadFile is os.ReadFile.
func ReadFile(name string) (data []byte, err error) {
	err = inDir("open", name, func(dir *os.Root, base string) error {
		data, err = dir.ReadFile(base)
		return err
	})
	return data, err
}

// Remove is os.Remove.
func Remove(name string) error {
	return inDir("remove", name, func(dir *os.Root, base string) error { return dir.Remove(base) })
}

// Rename is os.Rename.
func Rename(from, to string) error {
	dir, source := filepath.Split(from)
	for {
		target, err := filepath.Rel(dir, to)
		if err != nil { // another volume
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

// within calls do with the folder of a file and the file's name there. Its error names the whole path.
func inDir(op, name string, do func(dir *os.Root, base string) error) error {
	dir, err := os.OpenRoot(filepath.Dir(name))
	if err == nil {
		defer dir.Close()
		err = retrySharing(func() error { return do(dir, filepath.Base(name)) })
	} else if info, statErr := os.Stat(filepath.Dir(name)); statErr == nil && !info.IsDir() {
		err = &fs.PathError{Err: windows.ERROR_PATH_NOT_FOUND} // as package os has it
	}
	if opErr, ok := errors.AsType[*fs.PathError](err); ok {
		return &fs.PathError{Op: op, Path: name, Err: opErr.Err}
	}
	return err
}

// patience is how long another program, such as a virus scanner, may keep a file for itself.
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

// Sync makes durable what others have written to a file that is open for reading.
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

// TryLock takes the exclusive lock of f, which ends when f is closed, also by the end of the process.
// It reports false while another holds it.
func TryLock(f *os.File) (bool, error) {
	err := windows.LockFileEx(windows.Handle(f.Fd()), windows.LOCKFILE_EXCLUSIVE_LOCK|windows.LOCKFILE_FAIL_IMMEDIATELY, 0, 1, 0, new(windows.Overlapped))
	if errors.Is(err, windows.ERROR_LOCK_VIOLATION) || errors.Is(err, windows.ERROR_IO_PENDING) {
		return false, nil
	}
	return err == nil, err
}

// Unlock gives the lock back.
func Unlock(f *os.File) error {
	return windows.UnlockFileEx(windows.Handle(f.Fd()), 0, 1, 0, new(windows.Overlapped))
}

// SyncFolder does nothing: the journal of the file system keeps the order of names.
func SyncFolder(string) error { return nil }
