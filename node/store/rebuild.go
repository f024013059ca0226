package store

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

// maxPause bounds the pause after each adopted object.
const maxPause = time.Second

// complete reports whether the index knows every object.
func (d *Disk) complete() (complete bool) {
	_ = d.index.view(func(s *snapshot) error { // one that cannot be read does not
		complete = s.get(bucketState, keyComplete) != nil
		return nil
	})
	return complete
}

// rebuilds brings objects back into an index that was lost, until ctx ends.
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
		if err == nil && len(d.rebuild) == 0 { // else the index was lost again
			err = d.index.put(bucketState, keyComplete, nil)
		}
		if err != nil {
			d.logger.ErrorContext(ctx, "index rebuild failed", "objects", adopted, "err", err)
		} else if adopted > 0 {
			d.logger.InfoContext(ctx, "index rebuilt", "objects", adopted)
		}
	}
}

// adoptAll opens each object that has no entry, which adopts it or sets it aside.
// It rests as long as it works, so that readers get their share of the disk. What is
// still to come counts against the limit.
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

// walkUnindexed visits the files below objects that have no entry.
func (d *Disk) walkUnindexed(ctx context.Context, visit func(name string, size int64) error) error {
	return d.walkFiles(ctx, d.dirs.root, func(name string, size int64) error {
		if _, err := d.record(name); err == nil || isListFile(name) {
			return nil
		}
		return visit(name, size)
	})
}

// adoptOne does what Open does, but never contents itself with an earlier check:
// that would leave the object without an entry.
func (d *Disk) adoptOne(ctx context.Context, name string) bool {
	path, release, err := d.lockPath(ctx, "open", name)
	if err != nil {
		return false
	}
	defer release()
	o, err := d.openUnchecked(ctx, name, path)
	if err == nil {
		o.File.Close()
	} else if !errors.Is(err, fs.ErrNotExist) && ctx.Err() == nil {
		d.logger.WarnContext(ctx, "failed to index object", "key", name, "err", err)
	}
	return err == nil
}

// recently is how long before the last commit others may have been under way.
const commitWindow = time.Minute

// dropOrphans drops the entries that a crash has left without a file between entry and rename and,
// each time the disk takes new objects again, those that failing commits have, until ctx ends. An object that
// looks held would not be brought back by other nodes. Check finds what is left.
func (d *Disk) dropOrphans(ctx context.Context) {
	for ctx.Err() == nil {
		recent, err := d.recentEntries(ctx)
		for _, e := range recent {
			if err == nil {
				err = d.dropMissing(ctx, e.Name)
			}
		}
		if err != nil && ctx.Err() == nil {
			d.logger.WarnContext(ctx, "failed to check for index entries without a file", "err", err)
		}
		select {
		case <-ctx.Done():
		case <-d.recovered:
		}
	}
}

// recent returns what was committed last.
func (d *Disk) recentEntries(ctx context.Context) (entries []Entry, err error) {
	var last time.Time
	tooOld := func(e Entry) bool { return last.Sub(e.Stored) > commitWindow }
	err = d.Walk(ctx, "", func(e Entry) bool {
		if e.Stored.After(last) {
			last = e.Stored
			entries = slices.DeleteFunc(entries, tooOld)
		}
		if !tooOld(e) {
			entries = append(entries, e)
		}
		return true
	})
	return entries, err
}

// dropMissing drops the entry of name if there is no file.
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
