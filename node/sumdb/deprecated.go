package sumdb

import (
	"context"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/internal/target"
)

// Latest calls LatestWith with the options in ctx, which are normally zero.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (d *DB) Latest(ctx context.Context) ([]byte, error) {
	return d.LatestWith(ctx, call.FromContext(ctx))
}

// Lookup calls LookupWith with the options in ctx, which are normally zero.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (d *DB) Lookup(ctx context.Context, m module.Version) ([]byte, error) {
	return d.LookupWith(ctx, m, call.FromContext(ctx))
}

// LookupDirect calls LookupDirectWith with the options in ctx, which are normally zero.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (d *DB) LookupDirect(ctx context.Context, m module.Version) ([]byte, error) {
	return d.LookupDirectWith(ctx, m, call.FromContext(ctx))
}

// Tile calls TileWith with the options in ctx, which are normally zero.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (d *DB) Tile(ctx context.Context, t target.Target) ([]byte, error) {
	return d.TileWith(ctx, t, call.FromContext(ctx))
}

// Check calls CheckWith with the options in ctx, which are normally zero.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (d *DB) Check(ctx context.Context, m module.Version, kind target.Kind, h1 string) error {
	return d.CheckWith(ctx, m, kind, h1, call.FromContext(ctx))
}

// Hashes returns the h1: hashes of m's zip and go.mod file. A hash that the record lacks is empty.
// It returns the same errors as Lookup.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (d *DB) Hashes(ctx context.Context, m module.Version) (zipH1, modH1 string, err error) {
	text, err := d.text(ctx, m, call.FromContext(ctx))
	if err != nil {
		return "", "", err
	}
	return firstHash(text, m.Path, m.Version), firstHash(text, m.Path, m.Version+"/go.mod"), nil
}
