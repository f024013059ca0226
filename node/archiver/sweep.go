package archiver

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/changes"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

// unarchivedTable has an empty row for each file that was found unarchived, by its name. It gains
// the files in the log of changes, and those whose archive mark has expired or was removed.
const unarchivedTable = "unarchived"

const (
	sweepPage = 2048
	// sweepsPerLap is the number of sweeps that examine all archive marks: those of two days.
	sweepsPerLap = int64(48 * time.Hour / sweepInterval)
)

var errQueueFull = errors.New("the write queue is full")

// sweep queues the unarchived files that this node should write, or all of them if urgent. It
// returns errQueueFull if the queue had no room for some.
func (k *Keeper) sweep(ctx context.Context, urgent bool) error {
	enqueue := func(entries []store.Entry) error {
		for _, e := range entries {
			t, err := target.Parse(e.Name)
			if err != nil {
				continue
			}
			due := urgent || k.cfg.Mine(t) || time.Since(e.Stored) > takeoverDelay
			if due && !k.queue.add(e, time.Now(), true) {
				return errQueueFull
			}
		}
		return nil
	}
	each := k.eachInIndex // also works while the table cannot be written
	if k.cfg.Tables.Stats().Objects > sweepPage && k.updateUnarchived(ctx) == nil {
		each = k.eachInTable
	}
	err := each(ctx, enqueue)
	if err != nil && !errors.Is(err, errQueueFull) && ctx.Err() == nil {
		k.log.WarnContext(ctx, "cannot read the index to find unarchived files", "err", err)
	}
	return err
}

// eachInIndex visits the unarchived files by reading all entries.
func (k *Keeper) eachInIndex(ctx context.Context, visit func([]store.Entry) error) error {
	var pacer work.Pacer
	for from := ""; ; {
		entries, next, err := k.cfg.Disk.Unarchived(from, sweepPage)
		if err := cmp.Or(err, visit(entries), pacer.Pause(ctx)); err != nil || next == "" {
			return err
		}
		from = next
	}
}

// eachInTable visits the files in unarchivedTable that are still unarchived, and deletes the other rows.
func (k *Keeper) eachInTable(ctx context.Context, visit func([]store.Entry) error) error {
	var pacer work.Pacer
	for from := ""; ; {
		rows, next, err := k.cfg.Tables.Scan(unarchivedTable, from, contentsPage)
		var done []table.Change
		for i := 0; i < len(rows) && err == nil; i++ {
			var entries []store.Entry
			if entries, err = k.unarchived(rows[i].Key); err == nil && len(entries) == 0 {
				done = append(done, table.Delete(unarchivedTable, rows[i].Key))
			}
			err = cmp.Or(err, visit(entries), pacer.Pause(ctx))
		}
		_ = table.ApplyInBatches(k.cfg.Tables, done) // the next sweep tries again
		if from = next; err != nil || from == "" {
			return err
		}
	}
}

// unarchived returns the entries of those named files that are stored but not archived.
func (k *Keeper) unarchived(names ...string) (entries []store.Entry, err error) {
	for _, name := range names {
		found, _, err := k.cfg.Disk.Unarchived(name, 1)
		if err != nil {
			return nil, err
		}
		if len(found) > 0 && found[0].Name == name {
			entries = append(entries, found[0])
		}
	}
	return entries, nil
}

// updateUnarchived adds the changed files and those in the next slice of the index to unarchivedTable.
func (k *Keeper) updateUnarchived(ctx context.Context) error {
	db := k.cfg.Tables
	var pacer work.Pacer
	add := func(entries []store.Entry) error {
		names := make(map[string]bool, len(entries))
		for _, e := range entries {
			names[e.Name] = true
		}
		missing, err := table.Missing(db, unarchivedTable, names)
		return cmp.Or(err, table.ApplyInBatches(db, missing))
	}
	err := changes.Reader{DB: db, Name: unarchivedTable, Revision: k.cfg.URL}.CatchUp(ctx, func(names []string) error {
		entries, err := k.unarchived(names...)
		return cmp.Or(err, add(entries), pacer.Pause(ctx))
	}, func() error { return k.eachInIndex(ctx, add) })
	if err != nil {
		return err
	}
	return table.Cursor{DB: db, Name: unarchivedTable}.Advance(1+db.Stats().Objects/sweepsPerLap, func(from string) (int, string, error) {
		entries, next, err := k.cfg.Disk.Unarchived(from, contentsPage)
		return contentsPage, next, cmp.Or(err, add(entries), pacer.Pause(ctx))
	})
}
