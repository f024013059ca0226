// Package sysfile provides portable file operations: locks, atomic replacement and temporary files.
//
// A file opened by this package can be renamed, replaced or removed while it is being read, on every
// system. On Windows, a file opened by package os cannot.
package sysfile

import "os"

// Open is os.Open.
func Open(name string) (*os.File, error) { return OpenFile(name, os.O_RDONLY, 0) }

// CreateTemp is os.CreateTemp.
func CreateTemp(dir, pattern string) (*os.File, error) {
	f, err := os.CreateTemp(dir, pattern)
	if err != nil {
		return nil, err
	}
	return reopened(f)
}
