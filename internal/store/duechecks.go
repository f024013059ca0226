package store

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store/table"
)

// CheckKind selects the times of one kind of check. Its value is the store's bucket for them.
type CheckKind string

// The kinds of checks.
const (
	Scrubs CheckKind = bucketChecks
	Audits CheckKind = bucketAudits
)

// CheckPageSize is the number of entries that are examined together.
const CheckPageSize = 2048

// CheckTimer stores the times. It is implemented by *Disk.
type CheckTimer interface {
	Tables() table.DB
	CheckTimes(kind CheckKind, prefix, from string, limit int) (page []Stale, next string, err error)
}

// DueChecks finds the objects that are due for a scrub or an audit, a page at a time.
type DueChecks struct {
	Disk CheckTimer
	Kind CheckKind
}

func (s DueChecks) page(ctx context.Context, prefix, from string, before time.Time) (due []Stale, next string, err error) {
	due, next, err = s.Disk.CheckTimes(s.Kind, prefix, from, CheckPageSize)
	due = slices.DeleteFunc(due, func(o Stale) bool { return !o.Checked.Before(before) })
	return due, next, cmp.Or(err, context.Cause(ctx))
}

// ErrRebuilding means that a pass may have missed objects.
var ErrRebuilding = &cacheapi.Error{Reason: cacheapi.Busy, Text: "the node is rebuilding its index; retry when 'ringmod status' no longer reports index-rebuilding"}

// Each visits the objects with a prefix that were last checked before a time, in pages that may be empty.
func (s DueChecks) Each(ctx context.Context, prefix string, before time.Time, visit func([]Stale) error) error {
	isWhole := table.WatchObjects(s.Disk.Tables())
	for from := ""; ; {
		due, next, err := s.page(ctx, prefix, from, before)
		if err == nil && !isWhole() {
			return ErrRebuilding
		}
		if err == nil {
			err = visit(due)
		}
		if from = next; err != nil || from == "" {
			return err
		}
	}
}

// Next is like Each for the next of n slices of the index, which has at least one page. It continues
// where the last call ended, even across restarts, and repeats a page for which visit failed.
func (s DueChecks) Next(ctx context.Context, n int64, before time.Time, visit func([]Stale) error) error {
	db := s.Disk.Tables()
	return table.Cursor{DB: db, Name: string(s.Kind)}.Advance(1+db.Stats().Objects/n, func(from string) (int, string, error) {
		due, next, err := s.page(ctx, "", from, before)
		if err == nil {
			err = visit(due)
		}
		return CheckPageSize, next, err
	})
}
