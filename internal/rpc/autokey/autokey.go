// Package autokey stores and finds automatic keys, which keep the other accounts of a machine out of
// servers that have no configured keys.
//
// One file has the keys of all roles, and only its owner can read it. It is in the account's configuration
// directory, so that all of the account's servers and commands share it. Nothing else depends on the
// keys: if the file is deleted, the next server that starts creates a new one.
package autokey

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// FileName is the base name of the file.
const FileName = "automatic.key"

// Errors about a file that exists, but cannot be used.
var (
	ErrDamaged = errors.New("is damaged")
	ErrExposed = errors.New("is accessible to all users")
	ErrForeign = errors.New("belongs to another account")
)

// Keys is the content of a file.
type Keys struct {
	clusterkey.Set

	File string
}

// Open returns the keys for a server, and creates them if necessary. They are in the account's
// configuration directory or, if that cannot be used, in fallback, which may be empty.
func Open(fallback string) (*Keys, error) {
	home, homeErr := accountDir()
	if homeErr == nil {
		homeErr = checkHome(home)
	}
	if homeErr == nil {
		keys, err := openIn(home, isOwn)
		if err == nil || errors.Is(err, ErrDamaged) || errors.Is(err, ErrExposed) {
			return keys, err // other keys would separate this server from the account's running ones
		}
		homeErr = err
	}
	if fallback == "" {
		return nil, homeErr
	}
	// The owner of a data directory can read the modules anyway, and some file systems show it as the owner of every file.
	keys, err := openIn(fallback, func(file fs.FileInfo) bool {
		dir, err := os.Stat(fallback)
		return isOwn(file) || err == nil && sameOwner(file, dir)
	})
	if err != nil {
		return nil, errors.Join(homeErr, err)
	}
	return keys, nil
}

// openIn reads or creates the file in dir. trusted decides about its owner, who knows the keys.
func openIn(dir string, trusted func(fs.FileInfo) bool) (*Keys, error) {
	file := filepath.Join(dir, FileName)
	info, err := os.Stat(file)
	if errors.Is(err, fs.ErrNotExist) {
		if err := create(file); err != nil {
			return nil, err
		}
		info, err = os.Stat(file)
	}
	if err != nil {
		return nil, err
	}
	entry, err := os.Lstat(file) // whoever owns a symbolic link can redirect it
	switch {
	case err != nil:
		return nil, err
	case !trusted(info) || !trusted(entry):
		return nil, fmt.Errorf("%s %w: delete it", file, ErrForeign)
	case clusterkey.CheckMode(file) != nil:
		return nil, fmt.Errorf("%s %w: %s", file, ErrExposed, replaceAdvice)
	}
	return Read(file)
}

const replaceAdvice = "delete it, and restart the servers of its account"

// create writes new keys to file, unless another process does so first.
func create(file string) error {
	text, err := clusterkey.NewAutomatic()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	staged := file + "." + rand.Text()
	f, err := createPrivate(staged)
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(staged) }()
	_, err = f.Write(text)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Link(staged, file); err == nil || errors.Is(err, fs.ErrExist) {
		return nil
	}
	return renameIfAbsent(staged, file)
}

// renameIfAbsent takes the place of a link on file systems that have none.
func renameIfAbsent(from, to string) error {
	lock, err := os.OpenFile(to+".lock", os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = lock.Close() }()
	retry := time.NewTicker(10 * time.Millisecond)
	defer retry.Stop()
	for {
		locked, err := sysfile.TryLock(lock)
		if err != nil {
			return &fs.PathError{Op: "lock", Path: lock.Name(), Err: err}
		}
		if locked {
			break
		}
		<-retry.C
	}
	defer func() { _ = sysfile.Unlock(lock) }()
	if _, err := os.Lstat(to); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.Rename(from, to)
}

// Read parses a file of automatic keys.
func Read(file string) (*Keys, error) {
	if info, err := os.Stat(file); err == nil && !info.Mode().IsRegular() { // reading a pipe would block
		return nil, fmt.Errorf("%s %w (it is not a regular file): %s", file, ErrDamaged, replaceAdvice)
	}
	text, err := textfile.PEM.ReadFile(file)
	if err != nil {
		return nil, err
	}
	set, err := clusterkey.ParseAutomatic(text)
	if err != nil {
		return nil, fmt.Errorf("%s %w (%w): %s", file, ErrDamaged, err, replaceAdvice)
	}
	return &Keys{Set: set, File: file}, nil
}

// Files returns where a command looks for keys: in the account's configuration directory, in the data
// directories that the environment names, in the default one, and in the directories of the system's services.
func Files() []string {
	var dirs []string
	if dir, err := accountDir(); err == nil {
		dirs = append(dirs, dir)
	}
	dirs = append(dirs, os.Getenv("RINGMOD_DATA_DIR"), os.Getenv("RINGMOD_DEFAULT_DATA_DIR"))
	if cache, err := os.UserCacheDir(); err == nil {
		dirs = append(dirs, filepath.Join(cache, "ringmod"))
	}
	dirs = sliceutil.Filter(append(dirs, serviceDirs()...), func(dir string) bool { return dir != "" })
	return sliceutil.Unique(sliceutil.Map(dirs, func(dir string) string { return filepath.Join(dir, FileName) }))
}

// accountDir returns ringmod's directory in the account's configuration directory. Unlike
// os.UserConfigDir, it honors XDG_CONFIG_HOME on all systems.
func accountDir() (string, error) {
	if dir := os.Getenv("XDG_CONFIG_HOME"); filepath.IsAbs(dir) {
		return filepath.Join(dir, "ringmod"), nil
	}
	dir, err := os.UserConfigDir()
	return filepath.Join(dir, "ringmod"), err
}
