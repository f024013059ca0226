package engine

import (
	"context"
	"slices"
	"sync"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/gomod"
	"github.com/ringmod/ringmod/internal/target"
)

const (
	maxRequirements = 1000 // of one go.mod
	// maxGraphSize bounds the go.mod files and requirements of the graph, which is emptied when it is full.
	maxGraphSize = 1 << 18
)

// graph caches the requirements of module versions. It depends only on their go.mod files.
type graph struct {
	mu                   sync.RWMutex
	requires, requiredBy map[module.Version][]module.Version
	size                 int
}

func (g *graph) get(m module.Version) (required []module.Version, ok bool) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	required, ok = g.requires[m]
	return required, ok
}

// dependents returns the versions that are known to require m. Callers must not modify them.
func (g *graph) dependents(m module.Version) []module.Version {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.requiredBy[m]
}

func (g *graph) put(m module.Version, required []module.Version) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if _, ok := g.requires[m]; ok {
		return
	}
	if g.requires == nil || g.size >= maxGraphSize {
		g.requires, g.requiredBy, g.size = map[module.Version][]module.Version{}, map[module.Version][]module.Version{}, 0
	}
	g.requires[m], g.size = required, g.size+1+len(required)
	for _, r := range required {
		g.requiredBy[r] = append(g.requiredBy[r], m)
	}
}

// drop removes the go.mod files that purged selects by name.
func (g *graph) drop(purged func(name string) bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for m, required := range g.requires {
		if t, err := target.ForVersion(m, target.Mod); err != nil || !purged(t.String()) {
			continue
		}
		delete(g.requires, m)
		for _, r := range required {
			g.requiredBy[r] = slices.DeleteFunc(slices.Clone(g.requiredBy[r]), func(by module.Version) bool { return by == m })
		}
	}
}

// requirements returns the versions that the go.mod of m requires, or nil if the file is unavailable.
// Callers must not modify them.
func (e *Engine) requirements(ctx context.Context, m module.Version, cachedOnly bool) []module.Version {
	required, ok := e.graph.get(m)
	if ok {
		return required
	}
	t, err := target.ForVersion(m, target.Mod)
	if err != nil {
		return nil
	}
	data, isProvisional := readText(ctx, e.cfg.Get, t, cachedOnly)
	if data == nil {
		return nil
	}
	_ = gomod.Scan(data, func(f *modfile.File) { // the go command cannot use an invalid file either
		for _, r := range f.Require {
			if len(required) < maxRequirements && module.Check(r.Mod.Path, r.Mod.Version) == nil {
				required = append(required, r.Mod)
			}
		}
	})
	if !isProvisional {
		e.graph.put(m, required)
	}
	return required
}

type getter = func(context.Context, cacheapi.Request) (*cacheapi.Object, error)

// ReadText returns a list or go.mod, or nil if it is unavailable. It makes no private version permanent.
func ReadText(ctx context.Context, get getter, t target.Target, cachedOnly bool) []byte {
	data, _ := readText(ctx, get, t, cachedOnly)
	return data
}

func readText(ctx context.Context, get getter, t target.Target, cachedOnly bool) (_ []byte, isProvisional bool) {
	if get == nil {
		return nil, false
	}
	req := cacheapi.Request{Target: t, Provisional: t.Kind.Immutable()}
	if cachedOnly {
		req.Mode = cacheapi.OnlyIfCached
	}
	obj, err := get(ctx, req)
	data, err := cacheapi.ReadAtMost(obj, err, cacheapi.MaxText)
	if err != nil || (obj.Unverified && !obj.Stale) {
		return nil, false
	}
	return data, obj.Unverified
}
