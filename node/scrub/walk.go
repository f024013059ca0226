package scrub

import (
	"context"
	"fmt"
	"time"

	"github.com/ringmod/ringmod/internal/table"
	"github.com/ringmod/ringmod/node/internal/checktimes"
	"github.com/ringmod/ringmod/node/store"
)

// walker is the part of *store.Disk with which ScrubNow needs only two passes over the index.
// Other implementations of Disk are asked for one batch after another.
type walker interface {
	Walk(ctx context.Context, prefix string, visit func(store.Entry) bool) error
	Tables() table.DB
}

// walk checks the objects that were last checked before a time, in the order of their names.
func (n *onDemandScrub) walk(ctx context.Context, disk walker, before time.Time) error {
	total, err := n.cfg.Disk.Unchecked(store.WithProgress(ctx, n.maybeReport), before, 0)
	if err != nil {
		return err
	}
	n.progress.TotalObjects, n.progress.TotalBytes = total.Objects, total.Bytes
	var (
		entries    []store.Entry
		unreadable int64
		failure    error
	)
	flush := func() {
		var due []store.Stale
		due, failure = dueOf(disk.Tables(), entries, before)
		unreadable += int64(len(due)) - n.checkAll(ctx, due)
		entries = entries[:0]
		n.maybeReport()
	}
	err = disk.Walk(ctx, "", func(e store.Entry) bool {
		if entries = append(entries, e); len(entries) == saveBatchSize {
			flush()
		}
		return failure == nil && ctx.Err() == nil
	})
	if err == nil && failure == nil {
		flush()
	}
	switch {
	case err != nil:
		return err
	case failure != nil:
		return failure
	case unreadable > 0:
		return fmt.Errorf("%d objects were not checked: %w", unreadable, errUnreadable)
	}
	n.progress.TotalObjects, n.progress.TotalBytes = n.progress.Objects, n.progress.Bytes // objects may have been evicted meanwhile
	return nil
}

// dueOf returns the entries that were last checked before a time.
func dueOf(db table.DB, entries []store.Entry, before time.Time) (due []store.Stale, err error) {
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name
	}
	values, err := db.Get(checktimes.Table, names...)
	if err != nil {
		return nil, err
	}
	for i, e := range entries {
		if checked := checktimes.Last(values[i], e.Stored); checked.Before(before) {
			due = append(due, store.Stale{Entry: e, Checked: checked})
		}
	}
	return due, nil
}
