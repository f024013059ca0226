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

	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// ErrPurged means that an object or document was not stored because DiskConfig.Purged matches it.
var ErrPurged = errors.New("purged by an operator")

// Purged counts the objects that a purge removed.
type Purged struct {
	Objects int
	Bytes   int64
}

// purgeBatch is how many names are removed together, to share fsyncs.
const purgeBatch = 256

// Purge durably removes the objects and documents whose names start with prefix and satisfy match,
// including unindexed files, hot copies and quarantined copies. To keep them from being stored
// again, DiskConfig.Purged must match them before the call.
func (d *Disk) Purge(ctx context.Context, prefix string, match func(name string) bool) (removed Purged, err error) {
	matches := func(name string) bool { return strings.HasPrefix(name, prefix) && match(name) }
	var names []string
	err = d.walkFiles(ctx, prefix, match, func(name string, size int64) error {
		names = append(names, name)
		if !isListFile(name) {
			removed.Objects, removed.Bytes = removed.Objects+1, removed.Bytes+size
		}
		return nil
	})
	if err != nil {
		return Purged{}, err
	}
	for _, bucket := range []string{bucketObjects, bucketDocuments, bucketLost, findingsTable} {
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

// PurgeObject is like Purge for a single name, but does not walk the objects or the index.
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

// purge deletes the files and index records of the given names. It also deletes the hot copies and
// quarantined copies that satisfy match.
func (d *Disk) purge(ctx context.Context, names []string, match func(name string) bool) error {
	d.hot.purge(match)
	for batch := range slices.Chunk(names, purgeBatch) {
		err := d.removeAll(ctx, batch, bucketObjects, bucketDocuments, bucketUses, bucketLost, findingsTable, bucketChecks, bucketAudits, bucketArchived)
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

// removeAll locks names and removes their files and their records in the given buckets.
func (d *Disk) removeAll(ctx context.Context, names []string, buckets ...string) error {
	release, err := d.lockAll(ctx, names)
	if err != nil {
		return err
	}
	defer release()
	return d.removeLocked(names, buckets...)
}

func (d *Disk) lockAll(ctx context.Context, names []string) (release func(), err error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	d.removing.Lock() // prevents deadlock between callers that lock names in different orders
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

// removeLocked is removeAll for a caller that has locked the names. It deletes files before
// entries, because a file that a crash left without an entry would be indexed again.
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
		if err := sysfile.SyncDir(dir); err != nil && !isMissing(err) {
			return err
		}
	}
	if err := d.index.submit(writes...); err != nil {
		return fmt.Errorf("removing entries: %w", err)
	}
	d.removeKeepFiles(names)
	return nil
}

// removePurged deletes the file and index records of a purged name that Purge missed or has not
// reached yet. Its error always wraps ErrPurged. The caller must have locked the name.
func (d *Disk) removePurged(name string) error {
	return errors.Join(ErrPurged, d.removeLocked([]string{name}, bucketObjects, bucketDocuments))
}

// walkFiles visits the regular files whose names start with prefix and satisfy match.
func (d *Disk) walkFiles(ctx context.Context, prefix string, match func(name string) bool, visit func(name string, size int64) error) (err error) {
	path := d.dirs.root
	if end := strings.LastIndexByte(prefix, '/'); end >= 0 {
		if path, err = d.path("walk", prefix[:end]); err != nil {
			return err
		}
	}
	return filepath.WalkDir(path, func(path string, e fs.DirEntry, err error) error {
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case isMissing(err): // removed concurrently
			return nil
		case err != nil:
			return err
		case !e.Type().IsRegular():
			return nil
		}
		local, err := filepath.Rel(d.dirs.root, path)
		name := filepath.ToSlash(local)
		if err != nil || !strings.HasPrefix(name, prefix) || !match(name) {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return nil //nolint:nilerr // removed concurrently
		}
		return visit(name, info.Size())
	})
}
