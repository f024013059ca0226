package store

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/table/changes"
	"github.com/ringmod/ringmod/internal/work"
)

// maxPause bounds the pause after each object that an index rebuild adds.
const maxPause = time.Second

// complete reports whether the index is marked as having an entry for every object.
func (d *Disk) complete() (complete bool) {
	_ = d.index.view(func(s *snapshot) error { // an unreadable index counts as incomplete
		complete = s.get(bucketState, keyComplete) != nil
		return nil
	})
	return complete
}

// rebuildLoop indexes the existing files each time the index is replaced or found incomplete.
func (d *Disk) rebuildLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-d.rebuild:
		}
		adopted, err := d.adoptAll(ctx)
		if ctx.Err() != nil {
			return
		}
		if err == nil && len(d.rebuild) == 0 { // a pending signal means that the index was replaced again
			err = d.index.put(bucketState, keyComplete, nil)
			d.rebuilding.Store(err != nil || len(d.rebuild) > 0)
		}
		if err != nil {
			d.logger.ErrorContext(ctx, "index rebuild failed", "objects", adopted, "err", err)
		} else if adopted > 0 {
			d.logger.InfoContext(ctx, "index rebuilt", "objects", adopted)
		}
	}
}

// adoptAll indexes or quarantines every unindexed file. It sleeps about as long as it works, to
// leave disk bandwidth for readers. Files that it has yet to reach count against the disk limit.
func (d *Disk) adoptAll(ctx context.Context) (adopted int, err error) {
	defer d.unindexed.Store(0)
	var remaining int64
	err = d.walkUnindexed(ctx, func(_ string, size int64) error {
		remaining += charge(size)
		return nil
	})
	if err != nil {
		return 0, err
	}
	d.unindexed.Store(remaining)
	err = d.walkUnindexed(ctx, func(name string, size int64) error {
		start := time.Now()
		if d.adoptOne(ctx, name) {
			adopted++
		}
		d.unindexed.Store(max(0, d.unindexed.Load()-charge(size)))
		return work.Sleep(ctx, min(time.Since(start), maxPause))
	})
	return adopted, err
}

func (d *Disk) walkUnindexed(ctx context.Context, visit func(name string, size int64) error) error {
	return d.walkFiles(ctx, d.dirs.root, func(name string, size int64) error {
		if _, err := d.record(name); err == nil || isListFile(name) {
			return nil
		}
		return visit(name, size)
	})
}

// adoptOne indexes a file by opening it, and reports whether that succeeded. Unlike Open, it
// bypasses the verification cache, because a cache hit would leave the object unindexed.
func (d *Disk) adoptOne(ctx context.Context, name string) bool {
	path, release, err := d.lockPath(ctx, "open", name)
	if err != nil {
		return false
	}
	defer release()
	o, err := d.openUnchecked(ctx, name, path, d.openFile)
	if err == nil {
		o.File.Close()
	} else if !errors.Is(err, fs.ErrNotExist) && ctx.Err() == nil {
		d.logger.WarnContext(ctx, "failed to index object", "key", name, "err", err)
	}
	return err == nil
}

// commitWindow is the assumed maximum time from an interrupted commit to the newest index entry.
const commitWindow = time.Minute

// orphanInterval is how often changed entries are checked. It bounds the work after a restart.
const orphanInterval = 10 * time.Minute

// dropOrphans deletes the changed index entries that have no file: at startup, whenever the disk
// becomes writable again, and periodically, until ctx is done. A crash or a failed commit can leave
// such entries, and they would keep replication from restoring the object. Without a log of changes,
// it checks the recent entries. Disk.Check finds any others.
func (d *Disk) dropOrphans(ctx context.Context) {
	log := changes.Reader{DB: d.Tables(), Name: "orphans"}
	drop := func(names []string) error {
		var pacer work.Pacer
		for _, name := range names {
			if err := cmp.Or(d.dropMissing(ctx, name), pacer.Pause(ctx)); err != nil {
				return err
			}
		}
		return nil
	}
	dropRecent := func() error {
		recent, err := d.recentEntries(ctx)
		names := make([]string, len(recent))
		for i, e := range recent {
			names[i] = e.Name
		}
		return errors.Join(err, drop(names))
	}
	for ctx.Err() == nil {
		if d.ReadOnly() == nil {
			if err := log.CatchUp(ctx, drop, dropRecent); err != nil && ctx.Err() == nil {
				d.logger.WarnContext(ctx, "failed to check for index entries without a file", "err", err)
			}
		}
		select {
		case <-ctx.Done():
		case <-d.recovered:
		case <-time.After(orphanInterval):
		}
	}
}

// recentEntries returns the entries stored within commitWindow of the newest one.
func (d *Disk) recentEntries(ctx context.Context) (entries []Entry, err error) {
	var last time.Time
	tooOld := func(e Entry) bool { return last.Sub(e.Stored) > commitWindow }
	kept := 0
	var pacer work.Pacer
	err = d.Walk(ctx, "", func(e Entry) bool {
		if e.Stored.After(last) {
			last = e.Stored
		}
		if !tooOld(e) {
			entries = append(entries, e)
		}
		if len(entries) > 2*kept+scanPage { // after a sorted import, every entry is the newest so far
			entries = slices.DeleteFunc(entries, tooOld)
			kept = len(entries)
		}
		return pacer.Pause(ctx) == nil
	})
	return slices.DeleteFunc(entries, tooOld), cmp.Or(err, ctx.Err())
}

func (d *Disk) dropMissing(ctx context.Context, name string) error {
	path, release, err := d.lockPath(ctx, "open", name)
	if err != nil {
		return err
	}
	defer release()
	if _, err := os.Lstat(path); !isMissing(err) {
		return err
	}
	if err := d.dropEntry(name); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
