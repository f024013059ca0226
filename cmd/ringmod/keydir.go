package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// The files must change together, because a new generation cannot be derived from a part of it. They
// are first written with stagedSuffix, and then renamed. The node's file comes first both times, so
// a write is committed once other staged files exist without it.
const stagedSuffix = ".next"

// errNoKeys is returned by readKeyDir for a directory without key files.
var errNoKeys = errors.New("contains no cluster keys: use the directory that 'ringmod init' created")

// keyPath returns the name of a role's key file.
func keyPath(dir string, role clusterkey.Role) string { return filepath.Join(dir, string(role)+".key") }

// readKeyDir returns the keys in dir, after completing a writeKeyDir that was interrupted.
func readKeyDir(dir string) (clusterkey.Set, error) {
	if _, err := os.Stat(keyPath(dir, clusterkey.Node) + stagedSuffix); errors.Is(err, fs.ErrNotExist) {
		if err := commitKeyDir(dir); err != nil {
			return nil, err
		}
	}
	set := make(clusterkey.Set)
	for _, role := range clusterkey.Roles() {
		key, err := clusterkey.Read(keyPath(dir, role))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		set[role] = key
	}
	if len(set) == 0 {
		return nil, fmt.Errorf("%s %w", dir, errNoKeys)
	}
	if err := set.Check(); err != nil {
		return nil, fmt.Errorf("%s: %w: restore the file from a backup, or from a machine that uses it", dir, err)
	}
	return set, nil
}

// writeKeyDir replaces the key files in dir, and creates dir if necessary.
func writeKeyDir(dir string, set clusterkey.Set) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	// scp preserves the mode, and a service reads the copy through its group.
	mode := fs.FileMode(0o640)
	if info, err := os.Stat(dir); err != nil || info.Mode()&0o010 != 0 { // the group can reach the files here
		mode = 0o600
	}
	for _, role := range clusterkey.Roles() {
		text, err := set[role].Encode()
		if err == nil {
			err = sysfile.WriteAtomic(keyPath(dir, role)+stagedSuffix, text, mode)
		}
		if err != nil {
			return fmt.Errorf("writing %s: %w", keyPath(dir, role), err)
		}
	}
	return commitKeyDir(dir)
}

func commitKeyDir(dir string) error {
	for _, role := range clusterkey.Roles() {
		name := keyPath(dir, role)
		if _, err := os.Stat(name + stagedSuffix); err != nil {
			continue
		}
		if err := os.Rename(name+stagedSuffix, name); err != nil {
			return err
		}
	}
	return nil
}
