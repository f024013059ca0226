package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/sysfile"
	"github.com/ringmod/ringmod/node/internal/findings"
)

// ErrPurged says that what was to be stored is in DiskConfig.Purged.
var ErrPurged = errors.New("purged by an operator")

// Purged is what was removed.
type Purged struct {
	Objects int
	Bytes   int64
}

// purgeBatch is how many names share the fsyncs of their removal.
const purgeBatch = 256

// Purge removes the objects and documents whose names begin with prefix and that match
// names, also files that the index does not know, and bad copies of them. To keep them
// away, they must be in DiskConfig.Purged before. When it has returned nil, the removal
// is durable.
func (d *Disk) Purge(ctx context.Context, prefix string, match func(name string) bool) (removed Purged, err error) {
	path := d.dirs.root
	if dir := prefix[:strings.LastIndexByte(prefix, '/')+1]; dir != "" {
		if path, err = d.path("purge", strings.TrimSuffix(dir, "/")); err != nil {
			return Purged{}, err
		}
	}
	matches := func(name string) bool { return strings.HasPrefix(name, prefix) && match(name) }
	var names []string
	err = d.walkFiles(ctx, path, func(name string, size int64) error {
		if !matches(name) {
			return nil
		}
		names = append(names, name)
		if !isListFile(name) {
			removed.Objects, removed.Bytes = removed.Objects+1, removed.Bytes+size
		}
		return nil
	})
	if err != nil {
		return Purged{}, err
	}
	for _, bucket := range []string{bucketObjects, bucketDocuments, bucketLost, findings.Table} {
		for page, err := range scan(ctx, d.index, bucket, prefix, func(_ *snapshot, name string, _ []byte) (string, error) { return name, nil }) {
			if err != nil {
				return Purged{}, fmt.Errorf("reading the index: %w", err)
			}
			names = append(names, slices.DeleteFunc(page, func(name string) bool { return !matches(name) })...)
		}
	}
	slices.Sort(names)
	return removed, d.purge(ctx, slices.Compact(names), matches)
}

// PurgeObject is Purge of one name, without looking for others.
func (d *Disk) PurgeObject(ctx context.Context, name string) (removed Purged, err error) {
	path, err := d.path("purge", name)
	if err != nil {
		return Purged{}, err
	}
	if info, err := os.Lstat(path); err == nil && info.Mode().IsRegular() {
		removed = Purged{1, info.Size()}
	}
	return removed, d.purge(ctx, []string{name}, func(other string) bool { return other == name })
}

// purge removes all that there is of names, and other copies of what is wanted.
func (d *Disk) purge(ctx context.Context, names []string, match func(name string) bool) error {
	d.hot.purge(match)
	for batch := range slices.Chunk(names, purgeBatch) {
		err := d.removeAll(ctx, batch, bucketObjects, bucketDocuments, bucketUses, bucketLost, findings.Table, bucketChecks, bucketAudits, bucketArchived)
		if err != nil {
			return err
		}
	}
	return d.quarantine.remove(match)
}

// Remove implements Store.
func (d *Disk) Remove(name string) error {
	if _, err := d.path("remove", name); err != nil || isListFile(name) {
		return err
	}
	d.hot.Remove(name)
	return d.removeAll(context.Background(), []string{name}, bucketObjects, bucketLost, bucketChecks, bucketAudits, bucketArchived)
}

// removeAll removes files and what some buckets have of them. They can be neither opened nor
// stored meanwhile.
func (d *Disk) removeAll(ctx context.Context, names []string, buckets ...string) error {
	release, err := d.lockAll(ctx, names)
	if err != nil {
		return err
	}
	defer release()
	return d.removeLocked(names, buckets...)
}

// lockAll locks names, until release is called.
func (d *Disk) lockAll(ctx context.Context, names []string) (release func(), err error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	d.removing.Lock() // two that lock names in different orders would wait for each other
	locked := []func(){d.removing.Unlock}
	release = func() {
		for _, unlock := range slices.Backward(locked) {
			unlock()
		}
	}
	for _, name := range names {
		unlock, err := d.names.Lock(ctx, name)
		if err != nil {
			release()
			return nil, err
		}
		locked = append(locked, unlock)
	}
	return release, nil
}

// erase is removeAll for a caller that has locked the names. The files go before their entries: the
// other way round a crash in between would bring the objects back.
func (d *Disk) removeLocked(names []string, buckets ...string) error {
	dirs := map[string]bool{}
	var writes []*indexWrite
	for _, name := range names {
		path, err := d.path("remove", name)
		if err != nil {
			return err
		}
		d.checked.Remove(name)
		if err := d.discard(path); err == nil {
			dirs[filepath.Dir(path)] = true
		} else if !isMissing(err) {
			return err
		}
		writes = append(writes, deleteWrites(name, buckets)...)
	}
	for dir := range dirs {
		if err := sysfile.SyncFolder(dir); err != nil && !isMissing(err) {
			return err
		}
	}
	if err := d.index.submit(writes...); err != nil {
		return fmt.Errorf("removing entries: %w", err)
	}
	return nil
}

// refuse is for what came to name while it was purged, or before its files could be
// removed: neither file nor entry stays. The caller has locked the name.
func (d *Disk) removePurged(name string) error {
	return errors.Join(ErrPurged, d.removeLocked([]string{name}, bucketObjects, bucketDocuments))
}

// walkFiles visits the files below a folder of objects.
func (d *Disk) walkFiles(ctx context.Context, path string, visit func(name string, size int64) error) error {
	return filepath.WalkDir(path, func(path string, e fs.DirEntry, err error) error {
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case isMissing(err): // removed meanwhile
			return nil
		case err != nil:
			return err
		case !e.Type().IsRegular():
			return nil
		}
		local, err := filepath.Rel(d.dirs.root, path)
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return nil //nolint:nilerr // removed meanwhile
		}
		return visit(filepath.ToSlash(local), info.Size())
	})
}
