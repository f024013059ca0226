//go:build linux || darwin

package sysfile

import (
	"errors"
	"os"
	"syscall"
)

// TryLock takes an exclusive lock on f, or returns false if another open file holds it. The lock is
// released when f is closed or the process exits.
func TryLock(f *os.File) (bool, error) {
	err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return false, nil
	}
	return err == nil, err
}

// Unlock releases the lock taken by TryLock. Closing f is not always enough, because a newly forked
// child process can still have a copy of the descriptor.
func Unlock(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_UN) }

// SyncDir flushes a directory's entries to stable storage.
func SyncDir(name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // the directory is open only for reading
	return f.Sync()
}
