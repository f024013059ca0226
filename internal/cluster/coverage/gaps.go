package coverage

import (
	"context"
	"sync"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Gaps gathers the gaps of concurrent steps. A nil Gaps discards them.
type Gaps struct {
	mu  sync.Mutex
	all []*ringmodv1.Gap
}

// Add records a gap.
func (g *Gaps) Add(gap *ringmodv1.Gap) {
	if g != nil {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.all = append(g.all, gap)
	}
}

// Coverage returns the gaps so far.
func (g *Gaps) Coverage() *ringmodv1.Coverage {
	g.mu.Lock()
	defer g.mu.Unlock()
	return New(g.all...)
}

type gapsKey struct{}

// Collect returns the context for one call of an exported function that uses [Report], because its signature cannot gain a result.
func (g *Gaps) Collect(ctx context.Context) context.Context {
	return context.WithValue(ctx, gapsKey{}, g)
}

// Report adds a gap to the coverage that ctx collects, if any.
func Report(ctx context.Context, gap *ringmodv1.Gap) {
	g, _ := ctx.Value(gapsKey{}).(*Gaps)
	g.Add(gap)
}
