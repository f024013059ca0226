package direct

import (
	"cmp"
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const sweepInterval = 10 * time.Minute

// maybeSweep runs d.sweep, which deletes old clones, at most once per sweepInterval. It does so in
// the background, because d.sweep needs every command slot, including the caller's.
func (d *Direct) maybeSweep(ctx context.Context) {
	d.sweeps.Do(func() { go d.sweep(context.WithoutCancel(ctx)) })
}

// cacheDir is a directory that Direct.sweep can remove: a clone, or one host's downloaded files.
type cacheDir struct {
	path     string
	size     int64
	modified time.Time
}

// sweep enforces Config.Keep. It takes every slot, so that no command is running, and removes the
// least recently modified directories until at most 7/8 of the limit is used.
func (d *Direct) sweep(ctx context.Context) {
	all, total := d.cacheDirs()
	if total <= d.cfg.Keep || !d.sweeping.TryLock() {
		return
	}
	defer d.sweeping.Unlock()
	for range cap(d.slots) {
		d.slots <- struct{}{}
	}
	defer func() {
		for range cap(d.slots) {
			<-d.slots
		}
	}()
	slices.SortFunc(all, func(a, b cacheDir) int {
		return cmp.Or(a.modified.Compare(b.modified), strings.Compare(a.path, b.path))
	})
	for _, k := range all {
		if total <= d.cfg.Keep/8*7 {
			break
		}
		if err := os.RemoveAll(k.path); err != nil {
			d.log.WarnContext(ctx, "cannot remove an old clone", "err", err)
			continue
		}
		total -= k.size
		d.log.InfoContext(ctx, "removed idle clone", "bytes", k.size, "age_s", int64(time.Since(k.modified).Seconds()))
	}
}

// cacheDirs returns the removable directories of all module caches, and their total size.
func (d *Direct) cacheDirs() (all []cacheDir, total int64) {
	dirs, _ := filepath.Glob(filepath.Join(d.privateCaches(), "*", "cache", "*"))
	for _, dir := range append(dirs, filepath.Join(d.publicCache(), "cache", "vcs"), filepath.Join(d.publicCache(), "cache", "download")) {
		entries, _ := os.ReadDir(dir) // the directory may not exist
		for _, e := range entries {
			if e.IsDir() {
				k := measure(filepath.Join(dir, e.Name()))
				all = append(all, k)
				total += k.size
			}
		}
	}
	return all, total
}

// measure returns the total size and the latest modification time of the files under path.
func measure(path string) cacheDir {
	k := cacheDir{path: path}
	_ = filepath.WalkDir(path, func(_ string, e fs.DirEntry, err error) error {
		if err != nil {
			return nil //nolint:nilerr // a file that was just removed uses no space
		}
		if info, err := e.Info(); err == nil && !e.IsDir() {
			k.size += info.Size()
			if info.ModTime().After(k.modified) {
				k.modified = info.ModTime()
			}
		}
		return nil
	})
	return k
}
