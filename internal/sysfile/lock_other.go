//go:build !linux && !darwin && !windows

package sysfile

import (
	"errors"
	"os"
)

// TryLock returns errors.ErrUnsupported, because these systems have no common file locking call.
func TryLock(*os.File) (bool, error) { return false, errors.ErrUnsupported }

// Unlock does nothing.
func Unlock(*os.File) error { return nil }

// SyncDir does nothing, because not all of these systems can sync a directory.
func SyncDir(string) error { return nil }
