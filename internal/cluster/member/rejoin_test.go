package member

import (
	"fmt"
	"testing"
	"time"

	"github.com/ringmod/ringmod/ring"
)

func TestGatewayFindsAnEmptiedNodeWithoutSeedsWithinTwoSeconds(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*proc){"killed": (*proc).kill, "stopped": (*proc).stop} {
		for _, downtime := range []time.Duration{0, time.Minute} {
			t.Run(fmt.Sprint(name, " for ", downtime), func(t *testing.T) {
				inBubble(t, func(w *world) {
					nodeConfig, gatewayConfig := w.config(1), w.config(2)
					nodeConfig.Seeds = nil
					gatewayConfig.Entry.Role, gatewayConfig.Entry.Addr = ring.Gateway, ""
					node, gateway := w.start(nodeConfig, gossipAddr(1)), w.start(gatewayConfig, gossipAddr(2))
					for range 5 {
						time.Sleep(convergeTimeout)
						end(node)
						time.Sleep(downtime)
						node = w.start(nodeConfig, gossipAddr(1))
						time.Sleep(time.Millisecond)
						if gateway.Up(node.id) { // otherwise it opens no stream
							gateway.NoticeRestart(node.Snapshot())
						}
						within(w.t, 2*time.Second, func() bool { return gateway.Up(node.id) && gateway.status(node.id).Entry.Boot == node.boot })
					}
				})
			})
		}
	}
}
