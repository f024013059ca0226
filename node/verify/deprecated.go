package verify

import (
	"context"
	"io"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi/call"
)

// Zip calls ZipWith with the options in ctx, which are normally zero.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (v *Verifier) Zip(ctx context.Context, m module.Version, f io.ReaderAt, size int64) (h1 string, err error) {
	return v.ZipWith(ctx, m, f, size, call.FromContext(ctx))
}

// Follow calls FollowWith with the options in ctx, which are normally zero.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (v *Verifier) Follow(ctx context.Context, r io.ReaderAt) *Download {
	return v.FollowWith(ctx, r, call.FromContext(ctx))
}
