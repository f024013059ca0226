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

// sweepEvery is how often the size of what the go command keeps is looked at.
const sweepInterval = 10 * time.Minute

// sweepSometimes keeps the clones below the limit. Where it removes any, it waits
// for the commands that run, and others for it. The caller has a place.
func (d *Direct) maybeSweep(ctx context.Context) {
	d.mu.Lock()
	due := time.Since(d.lastSweep) > sweepInterval
	if due {
		d.lastSweep = time.Now()
	}
	d.mu.Unlock()
	if due {
		go d.sweep(context.WithoutCancel(ctx))
	}
}

// kept is a clone, or all files of a module.
type cacheDir struct {
	path     string
	size     int64
	modified time.Time
}

// sweep removes what was not written to for the longest time until the rest takes less
// than seven eighths of the limit.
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

// keeps returns the clones (cache/vcs/<hash> in each module cache, and what is beside them) and the
// go.mod and .info files of hosts, with the time at which each was written to last.
func (d *Direct) cacheDirs() (all []cacheDir, total int64) {
	dirs, _ := filepath.Glob(filepath.Join(d.privateCaches(), "*", "cache", "*"))
	for _, dir := range append(dirs, filepath.Join(d.publicCache(), "cache", "vcs"), filepath.Join(d.publicCache(), "cache", "download")) {
		entries, _ := os.ReadDir(dir) // not there: nothing is kept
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

// measure adds up a folder.
func measure(path string) cacheDir {
	k := cacheDir{path: path}
	_ = filepath.WalkDir(path, func(_ string, e fs.DirEntry, err error) error {
		if err != nil {
			return nil //nolint:nilerr // what has just gone takes no room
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
