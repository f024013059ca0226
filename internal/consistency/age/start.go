package age

import (
	"context"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	startFetches = 4 // concurrently
	maxStarting  = 1024
	// startRetry is the least time between two attempts for a version, which may be unavailable.
	startRetry = time.Minute
)

// StartAging has a node fetch and date the zip of m in the background, unless a checksum database
// covers m. It does not block. If too many versions are waiting, it does nothing.
func (c *Client) StartAging(m module.Version) {
	if at, ok := c.started.Get(m); ok && time.Since(at) < startRetry {
		return
	}
	if work.TrySend(c.starting, m) {
		c.started.Add(m, time.Now())
	}
}

// fetchStarted serves StartAging until ctx ends.
func (c *Client) fetchStarted(ctx context.Context) {
	defer work.Recover(ctx, c.cfg.Logger, "starting the age of a version", nil)
	work.Consume(ctx, c.starting, func(ctx context.Context, m module.Version) {
		if _, err := c.Ages(ctx, policy.AgeQuery{Path: m.Path, Versions: []string{m.Version}, Download: true}); err != nil {
			c.cfg.Logger.DebugContext(ctx, "cannot start the age of a version", "module", m.Path, "version", m.Version, "err", err)
		}
	})
}
