// Package modcache adds verified module versions to the go command's module cache.
//
// It follows the layout in https://go.dev/ref/mod#module-cache and the go command's locking
// protocol, so both can use a cache concurrently. The go command never rehashes extracted files.
// Files are therefore written under temporary names, and renamed only after their hash has matched.
package modcache

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/modules/modhash"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/work"
)

// Cache is a module cache. Its methods may be called concurrently.
type Cache struct {
	root     string
	writable bool
	zips     chan struct{} // bounds the zip directories in memory
	workers  chan struct{} // bounds the goroutines that inflate
}

// New returns the cache in root. If writable is set, directories stay writable, as with -modcacherw.
func New(root string, writable bool) *Cache {
	cpus := runtime.GOMAXPROCS(0)
	return &Cache{root: root, writable: writable, zips: make(chan struct{}, min(cpus+1, 8)), workers: make(chan struct{}, cpus)}
}

// Entry is the place of one module version in a Cache.
type Entry struct {
	cache *Cache
	mod   module.Version
	base  string // downloaded files are named base+".zip" and so on
	dir   string // of the extracted files
}

// Entry returns the entry for m, which must be a canonical version of a valid module path.
func (c *Cache) Entry(m module.Version) (*Entry, error) {
	if m.Version == "" || m.Version != module.CanonicalVersion(m.Version) {
		return nil, fmt.Errorf("%s is not a canonical version", m)
	}
	path, pathErr := module.EscapePath(m.Path)
	version, versionErr := module.EscapeVersion(m.Version)
	if err := errors.Join(pathErr, versionErr); err != nil {
		return nil, err
	}
	return &Entry{cache: c, mod: m, base: filepath.Join(c.root, "cache", "download", path, "@v", version), dir: filepath.Join(c.root, path+"@"+version)}, nil
}

// AnySum replaces the expected hash of a file that the go command would accept with any content.
// That command still compares the file's actual hash with go.sum each time it uses the version.
const AnySum = "any"

// MismatchError reports a file whose hash differs from the expected one.
type MismatchError struct{ Got, Want string }

func (e *MismatchError) Error() string {
	return fmt.Sprintf("checksum mismatch: got %s, want %s", e.Got, e.Want)
}

// Mod returns the cached go.mod file. The error is a *MismatchError if the file is empty, or if
// sum is set and is not the file's hash.
func (e *Entry) Mod(sum string) ([]byte, error) {
	data, err := sysfile.ReadFile(e.base + ".mod")
	if err != nil {
		return nil, err
	}
	if got := modhash.Mod(data); len(data) == 0 || sum != "" && got != sum {
		return nil, &MismatchError{Got: got, Want: sum}
	}
	return data, nil
}

// RemoveMod removes the go.mod file, so that the go command downloads it again.
func (e *Entry) RemoveMod() error { return os.Remove(e.base + ".mod") }

// AddMod stores the go.mod file if its hash is sum or sum is AnySum, and otherwise returns a *MismatchError.
func (e *Entry) AddMod(ctx context.Context, data []byte, sum string) error {
	if got := modhash.Mod(data); got != sum && sum != AnySum {
		return &MismatchError{Got: got, Want: sum}
	}
	if err := writeFile(e.base+".mod", data); err != nil {
		return err
	}
	return updateList(ctx, filepath.Dir(e.base))
}

// updateList rewrites the version list that lets a cache serve as a file:// proxy.
func updateList(ctx context.Context, dir string) error {
	return Transform(ctx, filepath.Join(dir, "list"), func([]byte) (list []byte, err error) {
		files, err := os.ReadDir(dir)
		var versions []string
		for _, file := range files {
			if v, ok := strings.CutSuffix(file.Name(), ".mod"); ok && v != "" && v == module.CanonicalVersion(v) {
				versions = append(versions, v)
			}
		}
		semver.Sort(versions)
		for _, v := range versions {
			list = append(append(list, v...), '\n')
		}
		return list, err
	})
}

// Transform replaces the content of a file with the result of change, while it holds the go
// command's lock on the file. It creates a missing file, but not its directory.
func Transform(ctx context.Context, name string, change func(old []byte) ([]byte, error)) (err error) {
	f, err := lock(name)
	for errors.Is(err, ErrLocked) {
		if err = work.Sleep(ctx, time.Millisecond); err == nil {
			f, err = lock(name)
		}
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unlock(f)) }()
	old, err := io.ReadAll(f)
	if err != nil {
		return err
	}
	data, err := change(old)
	if err != nil || bytes.Equal(data, old) {
		return err
	}
	if _, err := f.WriteAt(data, 0); err != nil {
		return err
	}
	return f.Truncate(int64(len(data)))
}

// SumdbFile returns a cached lookup or tile of a checksum database, which the caller must verify.
func (c *Cache) SumdbFile(name string) ([]byte, error) {
	data, err := sysfile.ReadFile(c.sumdbPath(name))
	if err == nil && len(data) == 0 { // the go command creates the file before it writes it
		return nil, fs.ErrNotExist
	}
	return data, err
}

// AddSumdbFile stores a verified lookup or tile of a checksum database.
func (c *Cache) AddSumdbFile(name string, data []byte) error {
	return writeFile(c.sumdbPath(name), data)
}

func (c *Cache) sumdbPath(name string) string {
	return filepath.Join(c.root, "cache", "download", "sumdb", name)
}

// ErrLocked means that another process is working on a version.
var ErrLocked = errors.New("locked by another process")

// lock opens and locks a file, or returns ErrLocked.
func lock(name string) (*os.File, error) {
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o666)
	if err != nil {
		return nil, err
	}
	locked, err := sysfile.TryLock(f)
	if err == nil && !locked {
		err = ErrLocked
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func unlock(f *os.File) error { return errors.Join(sysfile.Unlock(f), f.Close()) }

// createTemp creates a file next to name, with a name that the go command cleans up. Unlike
// os.CreateTemp, it leaves the permissions to the umask.
func createTemp(name string) (*os.File, error) {
	return os.OpenFile(name+randomSuffix()+".tmp", os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o666)
}

func randomSuffix() string { return strconv.FormatUint(uint64(rand.Uint32()), 10) }

// writeFile replaces a file atomically. Like the go command, it does not sync.
func writeFile(name string, data []byte) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o777); err != nil {
		return err
	}
	f, err := createTemp(name)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err = errors.Join(err, f.Close()); err == nil {
		err = sysfile.Rename(f.Name(), name)
	}
	if err != nil {
		_ = os.Remove(f.Name())
	}
	return err
}

func exists(name string) bool {
	_, err := os.Stat(name)
	return !errors.Is(err, fs.ErrNotExist)
}
