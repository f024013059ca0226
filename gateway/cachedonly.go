package gateway

import (
	"github.com/ringmod/ringmod/internal/cache"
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
