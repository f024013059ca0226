package store

import (
	"context"

	"github.com/ringmod/ringmod/internal/store/table"
)

// Walker is the part of a store that WalkAll needs.
type Walker interface {
	Walk(ctx context.Context, prefix string, visit func(Entry) bool) error
	Tables() table.DB
}

// WalkAll is like index.Walk, but also visits the files that have no entry yet, of which it knows only
// the names. During a rebuild, the order is unspecified and names can repeat.
func WalkAll(ctx context.Context, index Walker, prefix string, visit func(Entry) bool) error {
	db := index.Tables()
	for {
		damage, more := db.Damage(table.Objects), true
		each := func(e Entry) bool {
			more = visit(e)
			return more
		}
		err := db.Unindexed(ctx, prefix, func(name string) bool { return each(Entry{Name: name}) })
		if err == nil && more {
			err = index.Walk(ctx, prefix, each)
		}
		if err != nil || !more || db.Damage(table.Objects) == damage {
			return err
		}
	}
}
