package route

import (
	"context"

	"github.com/ringmod/ringmod/internal/target"
)

type lookupKey struct{}

// WithLookup returns a context for verifying a checksum database lookup whose response came from
// another node. That node has just fetched the tiles of the proof, so it can supply them.
func WithLookup(ctx context.Context, lookup target.Target) context.Context {
	return context.WithValue(ctx, lookupKey{}, lookup)
}

// LookupOf returns the lookup that WithLookup attached to ctx.
func LookupOf(ctx context.Context) (lookup target.Target, ok bool) {
	lookup, ok = ctx.Value(lookupKey{}).(target.Target)
	return lookup, ok
}

type searchedKey struct{}

// WithSearched returns a context that records that the calling node has already looked for copies
// in its own region, whose name is given.
func WithSearched(ctx context.Context, region string) context.Context {
	return context.WithValue(ctx, searchedKey{}, region)
}

// Searched returns the region that WithSearched attached to ctx, or "".
func Searched(ctx context.Context) string {
	region, _ := ctx.Value(searchedKey{}).(string)
	return region
}

type relayKey struct{}

// WithRelay returns a context for fetching a checksum database file on behalf of another node. Such
// a fetch is not forwarded again.
func WithRelay(ctx context.Context) context.Context { return context.WithValue(ctx, relayKey{}, true) }

// IsRelay reports whether ctx comes from WithRelay.
func IsRelay(ctx context.Context) bool { return ctx.Value(relayKey{}) != nil }
