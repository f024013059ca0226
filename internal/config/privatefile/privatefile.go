// Package privatefile caches credentials and keys in files that only the current user can access.
package privatefile

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// Write replaces a file atomically, and creates its directory if necessary. Except on Windows, it
// fails if other users have permissions on the directory.
func Write(name string, data []byte) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}
	if _, err := stat(filepath.Dir(name)); err != nil {
		return err
	}
	return sysfile.WriteAtomic(name, data, 0o600)
}

// Read returns a file's content. It fails if the file is older than maxAge or, except on Windows,
// if other users have permissions on the file or its directory.
func Read(name string, maxAge time.Duration) ([]byte, error) {
	if _, err := stat(filepath.Dir(name)); err != nil {
		return nil, err
	}
	info, err := stat(name)
	if err != nil {
		return nil, err
	}
	if time.Since(info.ModTime()) > maxAge {
		return nil, fmt.Errorf("%s is older than %v", name, maxAge)
	}
	return sysfile.ReadFile(name)
}

func stat(name string) (os.FileInfo, error) {
	info, err := os.Stat(name)
	if err == nil && runtime.GOOS != "windows" && info.Mode().Perm()&0o077 != 0 {
		return nil, fmt.Errorf("other users can access %s: run chmod go= on it", name)
	}
	return info, err
}
