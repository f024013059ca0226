package fallback

import (
	"context"
	"fmt"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/cache/call"
	"github.com/ringmod/ringmod/internal/cluster/egress"
	"github.com/ringmod/ringmod/internal/daemon/internal/source"
)

const (
	probeTimeout  = 3 * time.Second
	probeInterval = 10 * time.Second
)

// Check reports whether upstream responds. It probes upstream unless it has a recent result.
func (c *Cache) Check() error { return c.reachable.Get(probeInterval, c.probe) }

// probe checks that upstream responds, by listing the versions of a nonexistent module. A
// refusal such as 403 counts as a failure, because it may apply to all modules.
func (c *Cache) probe() error {
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	err := source.RequestList(ctx, c.Upstream, egress.PublicProbe, call.Options{Probe: true})
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("no response within %v", probeTimeout)
	case cache.ReasonOf(err).Absent(): // "not found" is expected; it is also the result if the upstream list is only "direct", which is not probed
		return nil
	}
	return fmt.Errorf("%s/@v/list: %w", egress.PublicProbe, err)
}
