package coverage

import (
	"context"
	"sync"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

type collectorKey struct{}

type collector struct {
	mu   sync.Mutex
	gaps []*ringmodv1.Gap
}

// Collect returns a context that receives the gaps of [Report], and a function that returns them.
// It serves exported functions whose signatures cannot gain a result.
func Collect(ctx context.Context) (context.Context, func() *ringmodv1.Coverage) {
	c := &collector{}
	return context.WithValue(ctx, collectorKey{}, c), func() *ringmodv1.Coverage {
		c.mu.Lock()
		defer c.mu.Unlock()
		return New(c.gaps...)
	}
}

// Report adds a gap to the coverage that ctx collects, if any.
func Report(ctx context.Context, gap *ringmodv1.Gap) {
	if c, ok := ctx.Value(collectorKey{}).(*collector); ok {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.gaps = append(c.gaps, gap)
	}
}
