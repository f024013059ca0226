package sumdb

import (
	"context"
	"io"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
)

// Remote fetches a checksum database's files, directly or via the upstream proxies.
type Remote struct {
	Upstream upstream.Source
	Spec     Spec
}

// Read is a FetchFunc.
func (d Remote) Read(ctx context.Context, t target.Target, o cacheapi.Options) ([]byte, error) {
	resp, err := d.Open(ctx, t, o)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return io.ReadAll(resp.Body)
}

// Open requests a file. The caller must close the body.
func (d Remote) Open(ctx context.Context, t target.Target, o cacheapi.Options) (*upstream.Response, error) {
	if d.Spec.Direct {
		return d.Upstream.FetchSumdbFrom(ctx, t, d.Spec.URL, o)
	}
	return d.Upstream.FetchSumdb(ctx, t, d.Spec.URL, o)
}
