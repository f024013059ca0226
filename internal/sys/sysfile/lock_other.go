//go:build !linux && !darwin && !windows

package sysfile

import (
	"errors"
	"os"
)

// TryLock returns errors.ErrUnsupported, because locking is not implemented on this platform.
func TryLock(*os.File) (bool, error) { return false, errors.ErrUnsupported }

// Unlock does nothing.
func Unlock(*os.File) error { return nil }

// SyncDir does nothing, because this platform might not support syncing a directory.
func SyncDir(string) error { return nil }
