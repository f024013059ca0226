package direct

import (
	"context"

	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/upstream"
)

// Fetch calls FetchWith with the options in ctx, which are normally zero.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (d *Direct) Fetch(ctx context.Context, t target.Target) (*upstream.Response, error) {
	return d.FetchWith(ctx, t, call.FromContext(ctx))
}

// Refs calls RefsWith with the options in ctx, which are normally zero.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (d *Direct) Refs(ctx context.Context, path, url string) (map[string]string, error) {
	return d.RefsWith(ctx, path, url, call.FromContext(ctx))
}
