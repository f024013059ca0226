// Package sysfile provides portable file operations: locks, atomic replacement and temporary files.
//
// A file from Open, OpenFile or CreateTemp can be renamed, replaced or removed while it is open, on
// every system. On Windows, a file opened by package os cannot.
package sysfile

import "os"

// Open is like os.Open, but the file can be renamed or removed while it is open.
func Open(name string) (*os.File, error) { return OpenFile(name, os.O_RDONLY, 0) }

// CreateTemp is like os.CreateTemp, but the file can be renamed or removed while it is open.
func CreateTemp(dir, pattern string) (*os.File, error) {
	f, err := os.CreateTemp(dir, pattern)
	if err != nil {
		return nil, err
	}
	return reopened(f)
}
