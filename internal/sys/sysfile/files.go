//go:build !windows

package sysfile

import (
	"io/fs"
	"os"
)

// OpenFile is os.OpenFile.
func OpenFile(name string, flag int, mode fs.FileMode) (*os.File, error) {
	return os.OpenFile(name, flag, mode)
}

// ReadFile is os.ReadFile.
func ReadFile(name string) ([]byte, error) { return os.ReadFile(name) }

// Rename is os.Rename.
func Rename(from, to string) error { return os.Rename(from, to) }

// Remove is os.Remove.
func Remove(name string) error { return os.Remove(name) }

// Sync flushes a file, including data written through other descriptors. f may be read-only.
func Sync(f *os.File) error { return f.Sync() }

func reopened(f *os.File) (*os.File, error) { return f, nil }
