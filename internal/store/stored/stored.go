// Package stored lists the objects of a store, even while its index is rebuilt.
package stored

import (
	"context"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
)

// Index is the part of a store that Walk needs.
type Index interface {
	Walk(ctx context.Context, prefix string, visit func(store.Entry) bool) error
	Tables() table.DB
}

// Walk is like index.Walk, but also visits the files that have no entry yet, of which it knows only
// the names. During a rebuild, the order is unspecified and names can repeat.
func Walk(ctx context.Context, index Index, prefix string, visit func(store.Entry) bool) error {
	db := index.Tables()
	for {
		damage, more := db.Damage(table.Objects), true
		each := func(e store.Entry) bool {
			more = visit(e)
			return more
		}
		err := db.Unindexed(ctx, prefix, func(name string) bool { return each(store.Entry{Name: name}) })
		if err == nil && more {
			err = index.Walk(ctx, prefix, each)
		}
		if err != nil || !more || db.Damage(table.Objects) == damage {
			return err
		}
	}
}
