package bundle

import (
	"context"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/cache"
)

// guardedGetter reads only cached copies of the modules that its guard refuses.
type guardedGetter struct {
	nodes objectGetter
	guard admincmd.PrivateGuard
}

// Get implements objectGetter.
func (g guardedGetter) Get(ctx context.Context, req cache.Request) (*cache.Object, error) {
	refusal := g.guard(req.Target.Path)
	if refusal == nil {
		return g.nodes.Get(ctx, req)
	}
	req.Mode = cache.OnlyIfCached
	obj, err := g.nodes.Get(ctx, req)
	if cache.ReasonOf(err) == cache.NotCached {
		return nil, &cache.Error{Reason: cache.Denied, Text: refusal.Error()}
	}
	return obj, err
}
