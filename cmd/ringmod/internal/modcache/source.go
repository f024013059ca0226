package modcache

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// HasSource reports whether the go command considers the version completely extracted.
func (e *Entry) HasSource() bool {
	return exists(e.dir) && !exists(e.base+".partial") && exists(e.base+".ziphash")
}

// AddSource stores and extracts the version's zip if its hash is sum. It calls download to write
// the zip to an empty file, unless the zip is cached already.
//
// The error is ErrLocked if another process is adding the version, a *MismatchError if the hash
// differs, and an *InvalidZipError if the zip breaks the rules for modules.
func (e *Entry) AddSource(ctx context.Context, sum string, download func(*os.File) error) (err error) {
	if err := errors.Join(os.MkdirAll(filepath.Dir(e.base), 0o777), os.MkdirAll(filepath.Dir(e.dir), 0o777)); err != nil {
		return err
	}
	locked, err := lock(e.base + ".lock")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unlock(locked)) }()
	if e.HasSource() {
		return nil
	}
	// An incomplete directory must be gone before the .ziphash file makes it look complete.
	if err := removeTree(e.dir); err != nil {
		return err
	}
	e.removeLeftovers()

	zip := e.base + ".zip"
	if !exists(zip) {
		f, err := createTemp(zip)
		if err != nil {
			return err
		}
		zip = f.Name()
		defer os.Remove(zip) //nolint:errcheck // it has been renamed, or the next attempt removes it
		if err := errors.Join(download(f), f.Close()); err != nil {
			return err
		}
	}

	staging := e.dir + ".tmp-" + randomSuffix()
	defer removeTree(staging) //nolint:errcheck // as above
	got, err := e.cache.extract(ctx, e.mod, zip, staging)
	if err == nil && got != sum {
		err = &MismatchError{Got: got, Want: sum}
	}
	if IsVerificationError(err) {
		// The go command would extract a cached zip without hashing it again.
		_, _ = os.Remove(zip), os.Remove(e.base+".ziphash")
	}
	if err != nil {
		return err
	}
	return e.commit(zip, staging, sum)
}

// IsVerificationError reports whether err is a *MismatchError or an *InvalidZipError.
func IsVerificationError(err error) bool {
	_, mismatch := errors.AsType[*MismatchError](err)
	_, invalid := errors.AsType[*InvalidZipError](err)
	return mismatch || invalid
}

// commit moves verified files into place. The go command can continue from any of its steps.
func (e *Entry) commit(zip, staging, sum string) error {
	if err := writeFile(e.base+".ziphash", []byte(sum)); err != nil {
		return err
	}
	if zip != e.base+".zip" {
		if err := os.Rename(zip, e.base+".zip"); err != nil {
			return err
		}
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
