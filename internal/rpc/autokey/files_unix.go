//go:build unix

package autokey

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// serviceDirs returns the directories of the package and the image. /var/lib/ringmod is their data
// directory, and also the home of the package's account.
func serviceDirs() []string { return []string{"/var/lib/ringmod/.config/ringmod", "/var/lib/ringmod"} }

func createPrivate(name string) (*os.File, error) {
	return os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
}

func owner(info fs.FileInfo) int {
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		return int(stat.Uid)
	}
	return -1
}

func isOwn(info fs.FileInfo) bool { return owner(info) == os.Geteuid() }

func sameOwner(a, b fs.FileInfo) bool { return owner(a) == owner(b) }

// checkHome returns an error if another account, except root, owns dir or the directory in which it would be
// created. That happens under 'sudo -E', and that account could replace the keys.
func checkHome(dir string) error {
	info, err := os.Stat(dir)
	switch parent := filepath.Dir(dir); {
	case err != nil && parent != dir:
		return checkHome(parent)
	case err == nil && !isOwn(info) && owner(info) != 0:
		return fmt.Errorf("%s %w", dir, ErrForeign)
	}
	return err
}
