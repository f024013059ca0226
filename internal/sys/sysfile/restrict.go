package sysfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
)

// Permission bits for Restrict.
const (
	Group  fs.FileMode = 0o070
	Others fs.FileMode = 0o007
)

// Restrict removes the permissions in deny from those of dir's named entries that exist. That closes
// everything below them without a walk. It leaves dir itself alone, which may be shared or belong to
// another account, and changes nothing if dir already keeps other accounts out.
//
// It does nothing on Windows, where files inherit the access list of their directory.
func Restrict(dir string, deny fs.FileMode, names ...string) error {
	const othersMayEnter = 0o001
	info, err := os.Stat(dir)
	if err != nil || runtime.GOOS == "windows" || info.Mode()&othersMayEnter == 0 {
		return err
	}
	var failure error
	for _, name := range names {
		path := filepath.Join(dir, name)
		info, err := os.Stat(path)
		if err == nil && info.Mode()&deny != 0 {
			err = os.Chmod(path, info.Mode()&^deny)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			//nolint:errorlint // callers take fs.ErrPermission for a lack of write access
			failure = fmt.Errorf("other accounts may be able to read %s (%v): run 'chmod o= %s'", name, err, dir)
		}
	}
	return failure
}
