package upstream

import (
	"context"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

// recheck is how often proxies that are down are looked for; package polite may let it be more seldom.
const recheckInterval = 5 * time.Second

// Run asks the proxies that are down whether they are back, so that nothing tells of an outage
// that is over where no client asks. It ends with ctx.
func (c *Client) Run(ctx context.Context) error {
	probe := target.MustParse("sumdb/sum.golang.org/supported") // a small one, to which all proxies have an answer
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
