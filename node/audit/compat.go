package audit

import (
	"context"

	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/upstream"
)

// Upstream is like Source, but has no parameters for the options.
type Upstream interface {
	FetchListed(ctx context.Context, t target.Target) (resp *upstream.Response, vcs bool, err error)
	Refs(ctx context.Context, path, url string) (map[string]string, error)
	Offline() bool
}

// upstreamSource implements Source with the deprecated Config.Upstream.
type upstreamSource struct{ Upstream }

func (s upstreamSource) FetchListedWith(ctx context.Context, t target.Target, o call.Options) (*upstream.Response, bool, error) {
	return s.FetchListed(call.NewContext(ctx, o), t)
}

func (s upstreamSource) RefsWith(ctx context.Context, path, url string, o call.Options) (map[string]string, error) {
	return s.Refs(call.NewContext(ctx, o), path, url)
}
