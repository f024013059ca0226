package coverage

import (
	"sync"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Gaps gathers the gaps of concurrent steps. A nil Gaps discards them.
type Gaps struct {
	mu  sync.Mutex
	all []*ringmodv1.Gap
}

// Add records a gap, unless that is nil.
func (g *Gaps) Add(gap *ringmodv1.Gap) {
	if g != nil && gap != nil {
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
