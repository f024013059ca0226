package upstream

import (
	"context"
	"io"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/cache/call"
	"github.com/ringmod/ringmod/internal/target"
)

// Refs returns the commit of each tag in the repository at url. It delegates to Config.Direct,
// which must have a Refs method like that of *direct.Direct.
func (c *Client) Refs(ctx context.Context, path, url string) (map[string]string, error) {
	ctx, direct := call.Pass(ctx, c.cfg.Direct, call.Of(ctx, c))
	vcs, ok := direct.(interface {
		Refs(ctx context.Context, path, url string) (map[string]string, error)
	})
	switch {
	case c.Offline():
		return nil, offError()
	case !ok:
		return nil, &cache.Error{Reason: cache.Broken, Source: "direct", Text: "listing repository tags is not supported by this process"}
	default:
		return vcs.Refs(ctx, path, url)
	}
}

// WithBundle returns a context in which Fetch and FetchSumdb read from b, a bundle that is being
// imported, even if the GOPROXY list is "off". See ErrNotBrought for the one fallback.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func WithBundle(ctx context.Context, b Source) context.Context {
	if b == nil {
		return call.Carry(ctx, func(o *call.Options) { o.Import = nil })
	}
	prover, ok := b.(interface{ HasProofs() bool })
	files := &cache.Import{HasProofs: !ok || prover.HasProofs(), Open: func(ctx context.Context, t target.Target) (io.ReadCloser, int64, error) {
		resp, err := b.Fetch(ctx, t)
		if err != nil {
			return nil, 0, err
		}
		return resp.Body, resp.Size, nil
	}}
	if checker, ok := b.(Checker); ok {
		files.Check = checker.Check
	}
	return call.Carry(ctx, func(o *call.Options) { o.Import = files })
}

// WithoutBundle returns a context that undoes WithBundle.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func WithoutBundle(ctx context.Context) context.Context { return WithBundle(ctx, nil) }

// HasBundle reports whether ctx has a bundle set by WithBundle.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func HasBundle(ctx context.Context) bool { return call.FromContext(ctx).Import != nil }

// HasProofs reports whether ctx has a bundle that supplies checksum database files. A bundle is
// assumed to supply them unless it has a HasProofs method that returns false.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func HasProofs(ctx context.Context) bool {
	return HasBundle(ctx) && call.FromContext(ctx).Import.HasProofs
}

// Checker is implemented by bundles that list the expected hashes of their files.
//
// Deprecated: ringmod no longer uses it. It keeps working.
type Checker interface {
	Source
	// Check returns an error if h1 is not the expected hash of t.
	Check(t target.Target, h1 string) error
}

// CheckBrought calls the bundle in ctx, if it is a Checker.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func CheckBrought(ctx context.Context, t target.Target, h1 string) error {
	return call.FromContext(ctx).Import.Verify(t, h1)
}
