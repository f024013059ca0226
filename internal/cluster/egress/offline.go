package egress

import (
	"context"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
)

// IsOffline reports whether the cluster behind get is known to have no upstream. Nodes do not report
// that setting, so it requests a module that cannot exist.
func IsOffline(ctx context.Context, get func(context.Context, cache.Request) (*cache.Object, error)) bool {
	probe, _ := target.ForModule(PublicProbe, target.List)
	obj, err := get(ctx, cache.Request{Target: probe, Mode: cache.AllowFill})
	if err == nil {
		_ = obj.Body.Close()
	}
	return cache.ReasonOf(err) == cache.NotCached
}
