package gateway

import (
	"context"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
)

// scopeOf returns the versions that a list or query may offer. A cached-only client must be offered
// only those that it can download without a fill.
func scopeOf(t target.Target, mode cacheapi.Mode) cacheapi.Scope {
	if mode == cacheapi.OnlyIfCached && !t.Kind.Immutable() && !t.Kind.Sumdb() {
		return cacheapi.Downloadable
	}
	return cacheapi.AllVersions
}

// isDownloadable reports whether the go command could get m without a fill.
func (g *Gateway) isDownloadable(ctx context.Context, m module.Version) bool {
	for _, kind := range [...]target.Kind{target.Zip, target.Info, target.Mod} {
		t, err := target.ForVersion(m, kind)
		if err != nil || cacheapi.Discard(g.cfg.Cache.Get(ctx, cacheapi.Request{Target: t, Mode: cacheapi.OnlyIfCached})) != nil {
			return false
		}
	}
	return true
}
