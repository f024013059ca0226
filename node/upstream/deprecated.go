package upstream

import (
	"context"
	"io"
	"net/url"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/internal/target"
)

// Fetch calls FetchWith with the options in ctx, which are normally zero.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (c *Client) Fetch(ctx context.Context, t target.Target, v Validators) (*Response, error) {
	return c.FetchWith(ctx, t, v, call.FromContext(ctx))
}

// FetchListed calls FetchListedWith with the options in ctx, which are normally zero.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (c *Client) FetchListed(ctx context.Context, t target.Target) (resp *Response, vcs bool, err error) {
	return c.FetchListedWith(ctx, t, call.FromContext(ctx))
}

// FetchSumdb calls FetchSumdbWith with the options in ctx, which are normally zero.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (c *Client) FetchSumdb(ctx context.Context, t target.Target, direct *url.URL) (*Response, error) {
	return c.FetchSumdbWith(ctx, t, direct, call.FromContext(ctx))
}

// FetchSumdbFrom calls FetchSumdbFromWith with the options in ctx, which are normally zero.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (c *Client) FetchSumdbFrom(ctx context.Context, t target.Target, base *url.URL) (*Response, error) {
	return c.FetchSumdbFromWith(ctx, t, base, call.FromContext(ctx))
}

// Refs calls RefsWith with the options in ctx, which are normally zero.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func (c *Client) Refs(ctx context.Context, path, url string) (map[string]string, error) {
	return c.RefsWith(ctx, path, url, call.FromContext(ctx))
}

// WithBundle returns a context in which Fetch and FetchSumdb read from b, a bundle that is being
// imported, even if the GOPROXY list is "off". See ErrNotBrought for the one fallback.
//
// Deprecated: ringmod no longer uses it. It keeps working.
func WithBundle(ctx context.Context, b Source) context.Context {
	o := call.FromContext(ctx)
	if b == nil {
		o.Import = nil
		return call.NewContext(ctx, o)
	}
	prover, ok := b.(interface{ HasProofs() bool })
	files := &cacheapi.Import{HasProofs: !ok || prover.HasProofs(), Open: func(ctx context.Context, t target.Target) (io.ReadCloser, int64, error) {
		resp, err := b.Fetch(ctx, t)
		if err != nil {
			return nil, 0, err
		}
		return resp.Body, resp.Size, nil
	}}
	if checker, ok := b.(Checker); ok {
		files.Check = checker.Check
	}
	o.Import = files
	return call.NewContext(ctx, o)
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
