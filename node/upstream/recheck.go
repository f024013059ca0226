package upstream

import (
	"context"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

// recheckInterval is how often proxies that are down are probed, subject to their backoff.
const recheckInterval = 5 * time.Second

// Run probes unreachable proxies until ctx is done, to detect recovery without client requests.
func (c *Client) Run(ctx context.Context) error {
	probe := target.MustParse("sumdb/sum.golang.org/supported") // small, and any proxy can respond to it
	for work.Sleep(ctx, recheckInterval) == nil {
		for _, e := range slices.Concat(c.entries, c.private) {
			if e.kind != proxyEntry || !e.source.host.IsDown() {
				continue
			}
			if resp, err := c.get(ctx, request{e.source, probe.Kind, probe.String()}, Validators{}); err == nil {
				_ = resp.Body.Close()
			}
		}
	}
	return nil
}
