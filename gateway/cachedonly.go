package gateway

import (
	"bytes"
	"context"
	"io"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/resolve"
	"github.com/ringmod/ringmod/internal/target"
)

// scopeOf returns which versions a client's request considers. A client that forbids fills must not
// be offered versions that it cannot download.
func scopeOf(t target.Target, mode cache.Mode) cache.Scope {
	if mode == cache.OnlyIfCached && !t.Kind.Immutable() && !t.Kind.Sumdb() {
		return cache.Downloadable
	}
	return cache.AllVersions
}

// substituteInfo answers for a .info that is neither cached nor fetchable if the other files of the version
// are available, and otherwise returns cause. Nobody may cache the substitute.
func (g *Gateway) substituteInfo(ctx context.Context, req cache.Request, cause error) (*entry, origin, error) {
	info := req.Target
	for _, kind := range []target.Kind{target.Mod, target.Zip} {
		t, err := info.Sibling(kind)
		if err != nil || g.cfg.Purges.Check(t.String()) != nil {
			return nil, origin{}, cause
		}
		obj, err := g.cfg.Cache.Get(ctx, cache.Request{Target: t, Mode: req.Mode})
		if err != nil {
			return nil, origin{}, cause
		}
		_ = obj.Body.Close()
	}
	body := resolve.MinimalInfo(info.Version)
	obj := &cache.Object{Size: int64(len(body)), Unverified: true, Body: io.NopCloser(bytes.NewReader(body))}
	e, err := readEntry(info, obj, g.isPrivate(info), cache.MaxText)
	return e, sources[cache.Disk], err
}
