package store

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store/table/changes"
	"github.com/ringmod/ringmod/internal/work"
)

// commitWindow is the assumed maximum time from an interrupted commit to the newest index entry.
const commitWindow = time.Minute

// orphanInterval is how often changed entries are checked. It bounds the work after a restart.
const orphanInterval = 10 * time.Minute

// dropOrphans deletes the changed index entries that have no file: at startup, whenever the disk
// becomes writable again, and periodically, until ctx is done. A crash or a failed commit can leave
// such entries, and they would keep replication from restoring the object. Without a log of changes,
// it checks the recent entries. Disk.Check finds any others.
func (d *Disk) dropOrphans(ctx context.Context) {
	log := changes.Reader{DB: d.Tables(), Name: "orphans", Revision: d.damage.of(bucketObjects).Encode()}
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
		if log.Revision != "" { // a restored index lists the files that have been evicted since
			return d.dropAllMissing(ctx)
		}
		recent, err := d.recentEntries(ctx)
		return errors.Join(err, drop(sliceutil.Map(recent, func(e Entry) string { return e.Name })))
	}
	for ctx.Err() == nil {
		if d.ReadOnly() == nil {
			if err := log.CatchUp(ctx, drop, dropRecent); err != nil && ctx.Err() == nil {
				d.logger.WarnContext(ctx, "failed to check for index entries without a file", "err", err)
			}
		}
		work.AwaitFor(ctx, d.recovered, orphanInterval)
	}
}

func (d *Disk) dropAllMissing(ctx context.Context) (err error) {
	var pacer work.Pacer
	walkErr := d.Walk(ctx, "", func(e Entry) bool {
		err = cmp.Or(d.dropMissing(ctx, e.Name), pacer.Pause(ctx))
		return err == nil
	})
	return cmp.Or(err, walkErr)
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
