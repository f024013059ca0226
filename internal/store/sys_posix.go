//go:build !windows

package store

import (
	"os"
	"syscall"
)

// full returns the errors that indicate a full disk.
func full() []error { return []error{syscall.ENOSPC, syscall.EDQUOT} }

// failing returns the errors that indicate an unwritable or unreadable disk.
func failing() []error {
	return []error{syscall.EIO, syscall.EROFS, syscall.ENODEV, syscall.ENXIO}
}

// place renames a file, replacing any existing one. Both files may be open.
func (*Disk) place(from, to string) error { return os.Rename(from, to) }

// discard removes a file, which may be open.
func (*Disk) discard(path string) error { return os.Remove(path) }
