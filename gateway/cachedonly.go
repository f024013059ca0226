package gateway

import (
	"context"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
)

// scopeOf returns the versions that a list or query may offer. A cached-only client must be offered
// only those that it can download without a fill.
func scopeOf(t target.Target, mode cache.Mode) cache.Scope {
	if mode == cache.OnlyIfCached && !t.Kind.Immutable() && !t.Kind.Sumdb() {
		return cache.Downloadable
	}
	return cache.AllVersions
}

// isDownloadable reports whether the go command could get m without a fill.
func (g *Gateway) isDownloadable(ctx context.Context, m module.Version) bool {
	for _, kind := range [...]target.Kind{target.Zip, target.Info, target.Mod} {
		t, err := target.ForVersion(m, kind)
		if err != nil || cache.Discard(g.cfg.Cache.Get(ctx, cache.Request{Target: t, Mode: cache.OnlyIfCached})) != nil {
			return false
		}
	}
	return true
}
