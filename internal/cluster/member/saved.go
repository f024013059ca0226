package member

import (
	"context"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

// seedHeadStart is how long JoinAny waits for the configured seeds before trying saved addresses.
// The seeds may now be in another cluster of the same name; joining both would merge the clusters.
const seedHeadStart = 2 * time.Second

// JoinAny tries the gossip addresses of previously known nodes until any node is known or ctx is
// done. It is for gateways, and runs alongside Run.
func (m *Membership) JoinAny(ctx context.Context, addrs []string) {
	var joins sync.WaitGroup
	defer joins.Wait()
	for rounds := 0; len(addrs) > 0; rounds++ {
		delay := seedHeadStart + work.Backoff{Min: attemptDelay, Max: initialJoinMaxDelay}.Delay(rounds)
		for _, addr := range addrs {
			if work.Sleep(ctx, delay) != nil || len(m.View().Members()) > 0 {
				return
			}
			delay = attemptDelay
			if list := m.list.Load(); list != nil {
				joins.Go(func() {
					if _, err := list.Join([]string{addr}); err != nil {
						m.log.DebugContext(ctx, "failed to join a saved node", "gossip", addr, "err", err)
					}
				})
			}
		}
	}
}
