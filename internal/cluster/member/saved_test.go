package member

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/ring"
)

func TestFollowerUsesSavedAddressesIfItsSeedsDoNotRespond(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		all, servers := w.startAll(2), newGRPCNetwork(w.t)
		servers.serveMember(all[1])
		f := servers.follow(func(cfg *FollowerConfig) {
			cfg.Saved = []string{all[0].Entry().Addr, all[1].Entry().Addr}
			cfg.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
				if strings.HasPrefix(addr, "10.9.") {
					<-ctx.Done()
					return nil, ctx.Err()
				}
				return servers.dial(ctx, addr)
			}
		}, "10.9.0.1:8082", "10.9.0.2:8082", "10.9.0.3:8082")
		within(w.t, 2*time.Second, func() bool { return f.agrees(all[1]) })
		time.Sleep(time.Minute)
		if n := f.logs.count("following a member"); n != 1 {
			w.t.Errorf("followed %d members", n)
		}
	})
}

func TestGatewayJoinsSavedNodesOnlyIfItsSeedsFail(t *testing.T) {
	t.Parallel()
	for seed, want := range map[int]string{1: "n1", 9: "n2"} {
		inBubble(t, func(w *world) {
			for n := 1; n <= 2; n++ { // two clusters with the same name
				cfg := w.config(n)
				cfg.Seeds = nil
				w.start(cfg, gossipAddr(n))
			}
			cfg := w.config(3)
			cfg.Entry.Role, cfg.Entry.Addr, cfg.Seeds = ring.Gateway, "", []string{gossipAddr(seed).String()}
			g := w.start(cfg, gossipAddr(3))
			g.JoinAny(w.t.Context(), []string{gossipAddr(8).String(), gossipAddr(2).String()})
			time.Sleep(time.Minute)
			if nodes := g.View().Members(); len(nodes) != 1 || nodes[0].ID != want {
				w.t.Errorf("with seed %d, the nodes are %v, want %s", seed, nodes, want)
			}
		})
	}
}
