package sysfile

import (
	"fmt"
	"io"
	"os"
)

// Temp is a temporary file that Close removes. On systems with /proc it has no directory entry,
// so a killed process leaves nothing behind.
type Temp struct {
	*os.File

	name string
}

// NewTemp creates an empty file in the system's temporary directory.
func NewTemp() (*Temp, error) {
	file, err := os.CreateTemp("", "ringmod-*")
	if err != nil {
		return nil, err
	}
	f := &Temp{file, fmt.Sprintf("/proc/self/fd/%d", file.Fd())}
	if _, err := os.Stat(f.name); err != nil || os.Remove(file.Name()) != nil {
		f.name = file.Name()
	}
	return f, nil
}

// Name returns a path through which this process can reopen the file until it is closed.
func (f *Temp) Name() string { return f.name }

// Close closes and removes the file.
func (f *Temp) Close() error {
	err := f.File.Close()
	if f.name == f.File.Name() {
		_ = os.Remove(f.name)
	}
	return err
}

// CopyToTemp returns a temporary file with the content of r, and its size.
func CopyToTemp(r io.Reader) (file *Temp, size int64, err error) {
	if file, err = NewTemp(); err == nil {
		if size, err = io.Copy(file, r); err != nil {
			_ = file.Close()
		}
	}
	return file, size, err
}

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
