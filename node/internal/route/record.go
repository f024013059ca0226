package route

import (
	"context"

	"github.com/ringmod/ringmod/internal/target"
)

type lookupKey struct{}

// WithLookup returns a context for proving the response to a checksum database lookup that came from
// another node. That node has just fetched the tiles of the proof.
func WithLookup(ctx context.Context, lookup target.Target) context.Context {
	return context.WithValue(ctx, lookupKey{}, lookup)
}

// LookupOf returns the lookup that WithLookup attached to ctx.
func LookupOf(ctx context.Context) (lookup target.Target, ok bool) {
	lookup, ok = ctx.Value(lookupKey{}).(target.Target)
	return lookup, ok
}
