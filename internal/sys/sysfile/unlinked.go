package sysfile

import "os"

// CreateUnlinked is like CreateTemp, but removes the file's directory entry, so that its space is
// freed however the process ends. Use NewTemp for a file that must be opened again by name.
func CreateUnlinked(dir, pattern string) (*os.File, error) {
	file, err := CreateTemp(dir, pattern)
	if err != nil {
		return nil, err
	}
	if err := Remove(file.Name()); err != nil {
		_ = file.Close()
		return nil, err
	}
	return file, nil
}
