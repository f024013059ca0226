package store

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/work/lru"
)

// dirs creates directories that survive a power failure.
//
// An existing directory is not necessarily durable: it may have been created without syncing its
// parent, possibly by a process that was then killed. Each process therefore syncs the parent of
// every directory into which it commits a file, and remembers that it has done so.
type dirs struct {
	root    string                      // assumed to exist and be durable
	durable lru.Cache[string, struct{}] // a cache miss only costs extra fsyncs
}

func newDirs(root string) *dirs {
	return &dirs{root: root, durable: lru.New[string, struct{}](1 << 16)}
}

// ensure creates dir if necessary and makes it durable. dir must be root or a descendant of it.
func (d *dirs) ensure(dir string) error {
	if dir == d.root {
		return nil
	}
	if d.durable.Contains(dir) {
		if _, err := os.Lstat(dir); err == nil { // it may have been deleted externally
			return nil
		}
	}
	parent := filepath.Dir(dir)
	if err := d.ensure(parent); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, dirMode); err != nil { // MkdirAll, because even d.root may have been deleted
		return err
	}
	if err := sysfile.SyncDir(parent); err != nil {
		return fmt.Errorf("syncing %s: %w", parent, err)
	}
	d.durable.Add(dir, struct{}{})
	return nil
}
