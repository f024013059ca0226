// Package checktimes finds the objects that are due for a scrub or an audit, a page at a time.
package checktimes

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
)

// Kind selects the times of one kind of check. Its value is the store's bucket for them.
type Kind string

// The kinds of checks.
const (
	Scrubs Kind = "checks"
	Audits Kind = "audits"
)

// PageSize is the number of entries that are examined together.
const PageSize = 2048

// Disk stores the times. It is implemented by *store.Disk.
type Disk interface {
	Tables() table.DB
	CheckTimes(bucket, prefix, from string, limit int) (page []store.Stale, next string, err error)
}

// Source reads the times of one kind of check.
type Source struct {
	Disk Disk
	Kind Kind
}

func (s Source) page(ctx context.Context, prefix, from string, before time.Time) (due []store.Stale, next string, err error) {
	due, next, err = s.Disk.CheckTimes(string(s.Kind), prefix, from, PageSize)
	due = slices.DeleteFunc(due, func(o store.Stale) bool { return !o.Checked.Before(before) })
	return due, next, cmp.Or(err, context.Cause(ctx))
}

// ErrRebuilding means that a pass may have missed objects.
var ErrRebuilding = &cacheapi.Error{Reason: cacheapi.Busy, Text: "the node is rebuilding its index; retry when 'ringmod status' no longer reports index-rebuilding"}

// Each visits the objects with a prefix that were last checked before a time, in pages that may be empty.
func (s Source) Each(ctx context.Context, prefix string, before time.Time, visit func([]store.Stale) error) error {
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
func (s Source) Next(ctx context.Context, n int64, before time.Time, visit func([]store.Stale) error) error {
	db := s.Disk.Tables()
	return table.Cursor{DB: db, Name: string(s.Kind)}.Advance(1+db.Stats().Objects/n, func(from string) (int, string, error) {
		due, next, err := s.page(ctx, "", from, before)
		if err == nil {
			err = visit(due)
		}
		return PageSize, next, err
	})
}
