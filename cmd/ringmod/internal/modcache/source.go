package modcache

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// sumLength is the length of an h1 hash.
const sumLength = 47

// HasZip reports whether the zip is cached, in any condition.
func (e *Entry) HasZip() bool { return exists(e.base + ".zip") }

// HasSource reports whether the version was extracted from a zip whose hash is sum, or any hash if
// sum is empty, and no file has been lost or truncated since. It does not read the files' content.
func (e *Entry) HasSource(sum string) bool { return e.isExtracted(sum) && e.compareWithZip() == nil }

// isExtracted reports whether the go command would use the extracted files as they are.
func (e *Entry) isExtracted(sum string) bool {
	recorded := e.recordedSum()
	return recorded != "" && recorded == cmp.Or(sum, recorded) && !exists(e.base+".partial") && exists(e.dir)
}

// recordedSum returns the hash in the .ziphash file, or "" if the go command would recompute it.
func (e *Entry) recordedSum() string {
	data, _ := sysfile.ReadFile(e.base + ".ziphash")
	if sum := strings.TrimSpace(string(data)); len(sum) == sumLength && !strings.Contains(sum, "\x00") {
		return sum
	}
	return ""
}

// AddSource stores and extracts the version's zip if its hash is sum. It calls download to write
// the zip to an empty file, unless the right zip is cached already. If sum is empty or AnySum, a
// cached zip must have its recorded hash, which the go command verifies.
//
// The error is ErrLocked if another process is adding the version, a *MismatchError if the hash of
// the download differs, and an *InvalidZipError if the download breaks the rules for modules.
func (e *Entry) AddSource(ctx context.Context, sum string, download func(*os.File) error) (err error) {
	if err := errors.Join(os.MkdirAll(filepath.Dir(e.base), 0o777), os.MkdirAll(filepath.Dir(e.dir), 0o777)); err != nil {
		return err
	}
	locked, err := lock(e.base + ".lock")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unlock(locked)) }()
	known := sum
	if sum == AnySum {
		known = ""
	}
	if e.HasSource(known) {
		return nil
	}
	// An incomplete directory must be gone before the go command's .ziphash file makes it look complete.
	if !exists(e.base + ".ziphash") {
		if err := removeTree(e.dir); err != nil {
			return err
		}
	}
	e.removeLeftovers()
	if done, err := e.installCached(ctx, known); done || err != nil {
		return err
	}
	f, err := createTemp(e.base + ".zip")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) //nolint:errcheck // it has been renamed, or the next attempt removes it
	if err := errors.Join(download(f), f.Close()); err != nil {
		return err
	}
	return e.install(ctx, f.Name(), sum)
}

// installCached extracts the cached zip, if it is the right one. It removes a damaged zip, which
// the go command would neither hash nor download again. If the extracted files are intact, the zip
// stays until it is replaced, because "go mod download" fails offline without one.
func (e *Entry) installCached(ctx context.Context, sum string) (done bool, err error) {
	if !e.HasZip() {
		return false, nil
	}
	recorded := e.recordedSum()
	err = e.install(ctx, e.base+".zip", cmp.Or(sum, recorded))
	mismatch, differs := errors.AsType[*MismatchError](err)
	_, invalid := errors.AsType[*InvalidZipError](err)
	switch {
	case differs && (mismatch.Got == recorded || mismatch.Want == ""):
		return false, nil // the zip is intact, and other projects may need it
	case (differs || invalid) && e.isExtracted(sum) && e.filesMatchSum():
		return false, nil
	case differs || invalid:
		return false, os.Remove(e.base + ".zip")
	default:
		return err == nil, err
	}
}

// install extracts a zip and moves the files into place, if its hash is sum. The go command can
// continue from any of the steps.
func (e *Entry) install(ctx context.Context, zip, sum string) error {
	staging := e.dir + ".tmp-" + randomSuffix()
	defer removeTree(staging) //nolint:errcheck // it has been renamed, or the next attempt removes it
	got, err := e.cache.extract(ctx, e.mod, zip, staging)
	if err != nil {
		return err
	}
	if sum == AnySum {
		sum = got
	}
	if got != sum {
		return &MismatchError{Got: got, Want: sum}
	}
	if e.recordedSum() != sum {
		if err := e.removeSource(); err != nil {
			return err
		}
		if err := writeFile(e.base+".ziphash", []byte(sum)); err != nil {
			return err
		}
	}
	if zip != e.base+".zip" {
		if err := os.Rename(zip, e.base+".zip"); err != nil {
			return err
		}
	}
	if e.HasSource(sum) {
		return nil // only the zip was lost, and a build may be reading the directory
	}
	if err := e.removeSource(); err != nil {
		return err
	}
	if err := os.Rename(staging, e.dir); err != nil {
		return err
	}
	if err := os.Remove(e.base + ".partial"); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	// macOS does not rename a read-only directory, so extract leaves this one writable.
	return e.cache.protect(e.dir)
}

// removeSource removes the extracted files, after marking them as incomplete.
func (e *Entry) removeSource() error {
	if !exists(e.dir) {
		return nil
	}
	if err := os.WriteFile(e.base+".partial", nil, 0o666); err != nil {
		return err
	}
	return removeTree(e.dir)
}

// protect makes a directory read-only, unless the cache is writable.
func (c *Cache) protect(dir string) error {
	if c.writable {
		return nil
	}
	info, err := os.Stat(dir)
	if err != nil {
		return err
	}
	return os.Chmod(dir, info.Mode()&^0o222)
}

// removeLeftovers removes the temporary files of killed processes. The caller holds the lock.
func (e *Entry) removeLeftovers() {
	removeMatching(e.base+".zip", ".tmp")
	removeMatching(e.dir+".tmp-", "")
}

// removeMatching removes the files and directories that are named prefix, a number and suffix.
// Anything else could belong to another version, because "v1.0.0-a.tmp-x" is a valid one.
func removeMatching(prefix, suffix string) {
	dir, start := filepath.Split(prefix)
	files, _ := os.ReadDir(dir)
	for _, file := range files {
		rest, starts := strings.CutPrefix(file.Name(), start)
		number, ends := strings.CutSuffix(rest, suffix)
		if starts && ends && strings.Trim(strings.TrimPrefix(number, "hash"), "0123456789") == "" {
			_ = removeTree(filepath.Join(dir, file.Name()))
		}
	}
}

// removeTree is os.RemoveAll for a tree with read-only directories.
func removeTree(root string) error {
	_ = filepath.WalkDir(root, func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			_ = os.Chmod(name, 0o777) // RemoveAll reports the consequence
		}
		return nil
	})
	return os.RemoveAll(root)
}
