package member

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/ring"
)

// startNew starts node n with an empty data directory and the given seeds.
func (w *world) startNew(n int, seeds ...int) *proc {
	w.t.Helper()
	cfg := w.config(n)
	resumeFrom(&memState{})(&cfg)
	cfg.Seeds = nil
	for _, seed := range seeds {
		cfg.Seeds = append(cfg.Seeds, gossipAddr(seed).String())
	}
	return w.start(cfg, gossipAddr(n))
}

func TestNewNodeStartsAClusterOnlyIfItsSeedsSuggestNoExistingCluster(t *testing.T) {
	t.Parallel()
	// test.state is the outcome of joining seeds 1 and 2. Nodes 3 and 4 are new.
	for _, test := range []struct {
		name       string
		state      outcome
		seeds      []int
		newNodes   int
		mayProceed bool
	}{
		{"dead seeds", absent, []int{1, 2}, 1, false},
		{"firewall", unreachable, []int{1, 2}, 1, false},
		{"other cluster", rejected, []int{1, 2}, 1, false},
		{"lists itself, firewall", unreachable, []int{1, 2, 3}, 1, false},
		{"lists itself, other cluster", rejected, []int{1, 2, 3}, 1, false},
		{"lists itself first, other cluster", rejected, []int{3, 1, 2}, 1, false},
		{"new region, firewall", unreachable, []int{1, 2, 3, 4}, 2, false},
		{"new region, other cluster", rejected, []int{1, 2, 3, 4}, 2, false},
		{"lists only itself", absent, []int{3}, 1, true},
		{"lists itself, others not started", absent, []int{1, 2, 3}, 1, true},
		{"lists itself first, other hosts off", unreachable, []int{3, 1, 2}, 1, true},
		{"started together, one host off", unreachable, []int{1, 3, 4}, 2, true},
		{"started together, one misconfigured", rejected, []int{1, 3, 4}, 2, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(w *world) {
				for _, seed := range w.startAll(2, func(c *Config) { c.Cluster = "other" }) {
					if test.state == absent {
						seed.stop()
					}
					if test.state == unreachable {
						w.net.Isolate(seed.addr)
					}
				}
				var nodes []*proc
				for i := range test.newNodes {
					nodes = append(nodes, w.startNew(3+i, test.seeds...))
				}
				for _, p := range nodes {
					if test.mayProceed {
						within(w.t, 15*time.Second, func() bool { return p.JoinError() == nil })
						continue
					}
					for range 1000 {
						if p.JoinError() == nil {
							w.t.Fatalf("%s may become active", p.id)
						}
						time.Sleep(50 * time.Millisecond)
					}
					if err := p.JoinError(); !strings.Contains(fmt.Sprint(err), gossipAddr(1).String()) {
						w.t.Errorf("%s: %v does not name the seed", p.id, err)
					}
				}
			})
		})
	}
}

func TestNewNodesThatListOnlyEachOtherStartACluster(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		a, b := w.startNew(1, 2), w.startNew(2, 1)
		within(w.t, 5*time.Second, func() bool { return a.JoinError() == nil && b.JoinError() == nil })
	})
}

func TestNewNodeWhoseOnlySeedIsAGatewayMayStartACluster(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		cfg := w.config(1)
		cfg.Entry.Role, cfg.Entry.Addr, cfg.Seeds = ring.Gateway, "", nil
		w.start(cfg, gossipAddr(1))
		node := w.startNew(2, 1)
		within(w.t, 5*time.Second, func() bool { return node.JoinError() == nil })
	})
}

func TestNewNodeWhoseSeedIsDownDoesNotStartAClusterWhenAGatewayContactsIt(t *testing.T) {
	t.Parallel()
	// Node 1 is down, 2 is the gateway, and the nodes from 3 on are new.
	for name, test := range map[string]struct{ newNodes, seed int }{
		"gateway lists the node":  {1, 1},
		"gateway lists two nodes": {2, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(w *world) {
				w.startAll(1)[0].stop()
				cfg := w.config(2)
				cfg.Entry.Role, cfg.Entry.Addr = ring.Gateway, ""
				var nodes []*proc
				for i := range test.newNodes {
					nodes = append(nodes, w.startNew(3+i, test.seed))
					cfg.Seeds = append(cfg.Seeds, gossipAddr(3+i).String())
				}
				w.start(cfg, gossipAddr(2))
				for range 300 {
					time.Sleep(100 * time.Millisecond)
					for _, p := range nodes {
						if p.JoinError() == nil {
							w.t.Fatalf("%s may become active", p.id)
						}
					}
				}
				w.start(w.config(1), gossipAddr(1))
				for _, p := range nodes {
					within(w.t, convergeTimeout, func() bool { return p.Up("n2") && p.JoinError() == nil })
				}
			})
		})
	}
}

// A node that is first in its own seed list starts a cluster even if other seeds are unreachable. A
// headless Kubernetes service resolves to all pods, so that rule must not apply to any of them.
func TestNewPodThatCannotReachTheOtherPodsDoesNotStartACluster(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		w.net.Isolate(w.startAll(1)[0].addr)
		cfg := w.config(2)
		resumeFrom(&memState{})(&cfg)
		cfg.Seeds, cfg.Resolver = []string{"nodes:8083"}, &fakeResolver{addrs: []netip.Addr{gossipAddr(2).Addr(), gossipAddr(1).Addr()}}
		p := w.start(cfg, gossipAddr(2))
		time.Sleep(time.Minute)
		if p.JoinError() == nil {
			w.t.Error("the blocked pod may become active")
		}
		w.net.Heal()
		within(w.t, convergeTimeout, func() bool { return p.JoinError() == nil })
		if !p.Up("n1") {
			w.t.Error("the pod may become active before it has met the cluster")
		}
	})
}

func TestIsolatedActiveNodeReportsAJoinErrorUntilReconnected(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		w.net.Isolate(w.startAll(1)[0].addr)
		cfg := w.config(2)
		resumeFrom(&memState{saved: Saved{Epoch: 3, State: ring.Active}})(&cfg)
		p := w.start(cfg, gossipAddr(2))
		within(w.t, convergeTimeout, func() bool { return p.Entry().State == ring.Active && p.JoinError() != nil })
		w.net.Heal()
		within(w.t, convergeTimeout, func() bool { return p.JoinError() == nil })
	})
}

func TestRemovedSeedCausesOneWarning(t *testing.T) {
	t.Parallel()
	for _, state := range []ring.State{ring.Left, ring.Forgotten} {
		inBubble(t, func(w *world) {
			all := w.startAll(2, func(c *Config) { c.Seeds = append(c.Seeds, gossipAddr(3).String()) })
			w.runUntilState(3, state)
			all = append(all, w.startNew(4, 1, 3)) // n4 never reaches seed 3
			time.Sleep(20 * time.Minute)
			for _, p := range all {
				if got := p.logs.count("delete it from --join and --view-from on all members"); got != 1 {
					w.t.Errorf("%s warned %d times about a seed that is %s, want once", p.id, got, state)
				}
			}
			if got := all[2].logs.count("level=WARN"); got != 1 {
				w.t.Errorf("the new node logged %d warnings, want 1", got)
			}
		})
	}
}

func TestUnresolvableSeedCausesOneWarningEvenIfTheErrorChanges(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		dns, cfg := &fakeResolver{}, w.config(1)
		cfg.Seeds, cfg.Resolver = []string{"gone:8083"}, dns
		p := w.start(cfg, gossipAddr(1))
		for port := range 10 {
			dns.set(&net.DNSError{Name: "gone", Err: fmt.Sprintf("read udp 10.0.0.1:%d: i/o timeout", 40000+port)})
			time.Sleep(time.Minute)
		}
		if got := p.logs.count("level=WARN"); got != 1 {
			w.t.Errorf("%d warnings, want 1", got)
		}
	})
}

func TestLoopbackSeedIsThisProcessOnlyIfItListensOnAllAddresses(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		listen, seed string
		own          bool
	}{
		{"[::]:8083", "127.0.1.1:8083", true},
		{"[::]:8083", "127.0.1.1:8183", false},
		{"[::]:8083", "192.0.2.2:8083", false},
		{"192.0.2.1:8083", "127.0.1.1:8083", false},
	} {
		r := &rejoiner{advertise: netip.MustParseAddrPort("192.0.2.1:8083"), listen: netip.MustParseAddrPort(test.listen)}
		if got := r.isOwn(netip.MustParseAddrPort(test.seed)); got != test.own {
			t.Errorf("%+v: got %t", test, got)
		}
	}
}
