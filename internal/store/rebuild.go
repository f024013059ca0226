package store

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

// maxPause bounds the pause after each object that an index rebuild adds.
const maxPause = time.Second

// complete reports whether the index is marked as having an entry for every object.
func (d *Disk) complete() (complete bool) {
	_ = d.index.view(func(s *snapshot) error { // an unreadable index counts as incomplete
		value := s.get(bucketState, keyComplete)
		complete = value != nil && string(value) == d.damage.of(bucketObjects).Encode()
		return nil
	})
	return complete
}

// isRebuilding reports whether files may lack an index entry. It does no I/O.
func (d *Disk) isRebuilding() bool { return d.repaired.Load() != int64(d.damage.of(bucketObjects)) }

// hasObjects reports whether a data directory may contain objects.
func hasObjects(dir string) bool {
	found, err := os.ReadDir(filepath.Join(dir, "objects"))
	return err != nil || len(found) > 0
}

// rebuildLoop repairs the index each time it is found damaged or incomplete.
func (d *Disk) rebuildLoop(ctx context.Context) {
	var retry <-chan time.Time
	backoff, failures := work.Backoff{Min: time.Minute, Max: time.Hour}, 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-d.rebuild:
		case <-retry:
		}
		switch adopted, err := d.repairIndex(ctx); {
		case ctx.Err() != nil:
		case err != nil:
			d.logger.ErrorContext(ctx, "index rebuild failed", "objects", adopted, "err", err)
			retry, failures = time.After(backoff.Delay(failures)), failures+1
		case adopted > 0:
			d.logger.InfoContext(ctx, "index rebuilt", "objects", adopted)
		}
	}
}

// repairIndex deletes the corrupt rows that have been found and, if entries may be missing, adds them.
func (d *Disk) repairIndex(ctx context.Context) (adopted int, err error) {
	damage := d.damage.of(bucketObjects)
	if repairs, _ := d.damage.unsaved(); len(repairs) > 0 {
		err = d.index.transact(nil)
	}
	if d.complete() {
		return 0, err
	}
	if adopted, err = d.adoptAll(ctx); err == nil {
		err = d.index.put(bucketState, keyComplete, []byte(damage.Encode()))
	}
	if err == nil {
		d.repaired.Store(int64(damage))
	}
	return adopted, err
}

// adoptAll indexes or quarantines every unindexed file. It sleeps about as long as it works, to
// leave disk bandwidth for readers. Files that it has yet to reach count against the disk limit.
func (d *Disk) adoptAll(ctx context.Context) (adopted int, err error) {
	defer d.unindexed.Store(0)
	var remaining, files int64
	var pacer work.Pacer
	unindexed := func(name string) bool {
		found := d.isUnindexed(name)
		if !found {
			_ = pacer.Pause(ctx) // the walk returns the error
		}
		return found
	}
	err = d.walkFiles(ctx, "", unindexed, func(_ string, size int64) error {
		remaining, files = remaining+charge(size), files+1
		return nil
	})
	if err != nil || files == 0 {
		return 0, err
	}
	d.logger.InfoContext(ctx, "indexing files", "objects", files)
	d.unindexed.Store(remaining)
	err = d.walkFiles(ctx, "", unindexed, func(name string, size int64) error {
		start := time.Now()
		ok, err := d.adoptOne(ctx, name)
		if ok {
			adopted++
		}
		d.unindexed.Store(max(0, d.unindexed.Load()-charge(size)))
		pacer = work.Pacer{}
		return cmp.Or(err, work.Sleep(ctx, min(time.Since(start), maxPause)))
	})
	return adopted, err
}

func (d *Disk) isUnindexed(name string) bool {
	_, err := d.record(name)
	return err != nil && !isListFile(name)
}

var errNotIndexed = errors.New("cannot write to the index")

// adoptOne indexes a file by opening it, and reports whether that succeeded. It returns an error if
// the file is not the cause. Unlike Open, it bypasses the verification cache, because a cache hit
// would leave the object unindexed.
func (d *Disk) adoptOne(ctx context.Context, name string) (bool, error) {
	path, release, err := d.lockPath(ctx, "open", name)
	if err != nil {
		return false, ctx.Err()
	}
	defer release()
	o, err := d.openUnchecked(ctx, name, path, d.openFile)
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) && ctx.Err() == nil {
			d.logger.WarnContext(ctx, "failed to index object", "key", name, "err", err)
		}
		return false, d.Dead()
	}
	o.File.Close()
	if d.isUnindexed(name) {
		return false, errNotIndexed
	}
	return true, nil
}
