package member

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/ring"
)

func TestClusterConvergesWithin30sAfterANetworkPartitionHeals(t *testing.T) {
	t.Parallel()
	durations := []time.Duration{20 * time.Second, time.Minute, 5 * time.Minute, 20 * time.Minute}
	if suite.Short() {
		durations = durations[:3] // TestOnlyTheMajoritySideOfANetworkPartitionForgetsNodes covers 20 min
	}
	for _, duration := range durations {
		t.Run(duration.String(), func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(w *world) {
				t := w.t
				all := w.startAll(6)
				digest := all[0].View().Digest()
				w.net.Split(addrs(all[:3]), addrs(all[3:]), membertest.All)
				time.Sleep(duration)
				if duration < defaultOutAfter {
					for _, p := range all {
						if p.View().Digest() != digest {
							t.Errorf("%s changed the placement", p.id)
						}
					}
				}
				t.Logf("n1 sees %d, n6 sees %d", len(all[0].upIDs()), len(all[5].upIDs()))
				w.net.Heal()
				took := within(t, 30*time.Second, func() bool { return converged(all...) })
				t.Logf("converged %s after healing", took)
			})
		})
	}
}

func TestIsolatedMemberRejoinsAfterTheNetworkHeals(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		t := w.t
		all := w.startAll(6)
		w.net.Isolate(all[5].addr)
		time.Sleep(5 * time.Minute)
		w.net.Heal()
		took := within(t, 30*time.Second, func() bool { return converged(all...) })
		t.Logf("converged %s after healing", took)
	})
}

// If one direction or one protocol is blocked, gossip gets through on the remaining paths.
func TestNoMemberIsMarkedDownDuringPartialNetworkFailures(t *testing.T) {
	t.Parallel()
	a, b := gossipAddr(1), gossipAddr(2)
	for _, tt := range []struct {
		name string
		cut  func(n *membertest.Network)
	}{
		{"one way", func(n *membertest.Network) { n.Cut(a, b, membertest.All) }},
		{"UDP between two members", func(n *membertest.Network) {
			n.Split([]netip.AddrPort{a}, []netip.AddrPort{b}, membertest.Packets)
		}},
		{"TCP of one member", func(n *membertest.Network) {
			n.Cut(a, netip.AddrPort{}, membertest.Streams)
			n.Cut(netip.AddrPort{}, a, membertest.Streams)
		}},
		{"all UDP", func(n *membertest.Network) {
			n.Cut(netip.AddrPort{}, netip.AddrPort{}, membertest.Packets)
		}},
		{"loss and delay", func(n *membertest.Network) {
			n.SetLoss(0.1)
			n.SetDelay(100 * time.Millisecond)
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(w *world) {
				t := w.t
				all := w.startAll(5)
				digest := all[0].View().Digest()
				tt.cut(w.net)
				falseDowns := 0
				for range 300 {
					time.Sleep(time.Second)
					for _, p := range all {
						if p.View().Digest() != digest {
							t.Fatal("placement changed")
						}
						falseDowns += len(all) - len(p.upIDs())
					}
				}
				t.Logf("a live member appeared down in %d of 7500 samples", falseDowns)
				if falseDowns > 0 {
					t.Error("a live member was marked down")
				}
				if err := all[4].SetState(t.Context(), ring.Leaving); err != nil {
					t.Fatal(err)
				}
				took := within(t, 3*time.Minute, func() bool {
					return !slices.ContainsFunc(all, func(p *proc) bool {
						return p.status("n5").Entry.State != ring.Leaving
					})
				})
				t.Logf("a change is known to all after %s", took)
			})
		})
	}
}

func TestProcessWithAnotherClusterNameOrKeyIsRejected(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	key := func(name string, fill ...byte) string {
		var text strings.Builder
		for _, f := range fill {
			text.WriteString(base64.StdEncoding.EncodeToString(slices.Repeat([]byte{f}, 32)) + "\n")
		}
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte("# ours\n"+text.String()), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	ours := key("ours", 1)
	for _, tt := range []struct {
		name                   string
		edit                   func(*Config)
		memberLog, outsiderLog string // text that each side must log once
	}{
		{"another cluster", func(c *Config) { c.Cluster = "other" }, "the peer belongs to another cluster", hintPeerClosed},
		{"another key", func(c *Config) { c.KeyFile = key("theirs", 2) }, "the peer has a different gossip key", "the peer has a different gossip key"},
		{"no key", func(c *Config) { c.KeyFile = "" }, "the peer has no gossip key", "the peer has a gossip key and this process has none"},
		{"another cluster and no key", func(c *Config) { c.Cluster, c.KeyFile = "other", "" }, "the peer belongs to another cluster", hintPeerClosed},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(w *world) {
				t := w.t
				all := w.startAll(3, func(c *Config) { c.KeyFile = ours })
				cfg := w.config(9)
				cfg.KeyFile = ours
				tt.edit(&cfg)
				outsider := w.start(cfg, gossipAddr(9))
				time.Sleep(10 * time.Minute)
				if got := outsider.upIDs(); len(got) != 1 || outsider.inView("n1") {
					t.Errorf("the outsider sees %v", got)
				}
				if outsider.Stats().JoinFailures < 10 {
					t.Errorf("the outsider stopped retrying: %+v", outsider.Stats())
				}
				if !converged(all...) || all[0].inView("n9") {
					t.Error("the outsider affected the cluster")
				}
				if n, m := all[0].logs.count(tt.memberLog), outsider.logs.count(tt.outsiderLog); n != 1 || m != 1 {
					t.Errorf("the member logged the cause %d times and the outsider %d times, want once each", n, m)
				}
				if n, m := all[0].logs.count("level=ERROR"), outsider.logs.count("level=WARN"); n != 1 || m != 1 {
					t.Errorf("%d errors and %d warnings, want one line each", n, m)
				}
			})
		})
	}
}

// One seed belongs to another cluster and one is unreachable. The clusters stay separate, and each
// bad seed is logged once.
func TestSeedOfAnotherClusterDoesNotMergeTheClusters(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		t := w.t
		other := w.config(7)
		other.Cluster, other.Seeds = "other", nil
		foreign := w.start(other, gossipAddr(7))
		all := w.startAll(2, func(c *Config) {
			c.Seeds = []string{gossipAddr(7).String(), gossipAddr(1).String(), gossipAddr(99).String()}
		})
		time.Sleep(3 * time.Minute)
		if !converged(all...) || len(foreign.upIDs()) != 1 {
			t.Error("the clusters merged, or the local one did not converge")
		}
		for _, p := range all {
			if got := p.logs.count("--gossip-key-file"); got != 1 {
				t.Errorf("%s logged the rejecting seed %d times, want once", p.id, got)
			}
			if got := p.logs.count("i/o timeout"); got != 1 {
				t.Errorf("%s logged the unreachable seed %d times, want once", p.id, got)
			}
		}
	})
}

func TestClusterStaysConnectedDuringKeyRotation(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "keys")
	write := func(fill ...byte) {
		var text strings.Builder
		for _, f := range fill {
			text.WriteString(base64.StdEncoding.EncodeToString(slices.Repeat([]byte{f}, 32)) + "\n")
		}
		if err := os.WriteFile(path, []byte(text.String()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(1)
	inBubble(t, func(w *world) {
		t := w.t
		all := w.startAll(3, func(c *Config) { c.KeyFile = path })
		for step, keys := range [][]byte{{1, 2}, {2, 1}, {2}, {3, 2, 4}, {4}} {
			if len(keys) == 1 && keys[0] == 4 {
				write(4, 2, 3)
				time.Sleep(10 * time.Second)
			}
			write(keys...)
			time.Sleep(time.Minute)
			for _, p := range all {
				if got := p.keys.ring.GetKeys(); len(got) != len(keys) || got[0][0] != keys[0] {
					t.Errorf("keys %v: got %v", keys, got)
				}
				if ids := p.KeyStatus().GetGossipKeys(); len(ids) != len(keys) || p.logs.count("gossip keys changed") <= step {
					t.Errorf("keys %v: reported as %v, with %d log lines", keys, ids, p.logs.count("gossip keys changed"))
				}
			}
			if !converged(all...) {
				t.Errorf("not converged with keys %v", keys)
			}
		}
		if err := os.WriteFile(path, []byte("nonsense\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if err := all[0].ReloadKeys(); err == nil || !strings.Contains(err.Error(), "line 1") {
			t.Errorf("reloading an invalid key file: %v", err)
		}
		if !converged(all...) || all[0].logs.count("failed to reload") != 1 || all[0].KeyStatus().GetReloadError() == "" {
			t.Error("an invalid key file disrupted gossip or was not logged exactly once")
		}
	})
}

func TestNewerOfTwoProcessesWithTheSameNodeIDStops(t *testing.T) {
	t.Parallel()
	for _, saved := range []uint64{0, 1 << 20} {
		t.Run(fmt.Sprint("epoch ", saved), func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(w *world) {
				t := w.t
				all := w.startAll(3)
				time.Sleep(time.Minute)
				cfg := w.config(3)
				cfg.Entry.Addr = "10.0.0.9:8082"
				cfg.State = &memState{saved: Saved{Epoch: saved}}
				younger := w.start(cfg, gossipAddr(9))
				start := time.Now()
				<-younger.done
				t.Logf("stopped after %s: %v", time.Since(start), younger.err)
				if !errors.Is(younger.err, ErrDuplicate) || time.Since(start) > 5*time.Second {
					t.Errorf("after %s: %v", time.Since(start), younger.err)
				}
				within(t, convergeTimeout, func() bool {
					addr, _ := all[0].Addr("n3")
					return addr == "10.0.0.3:8082" && converged(all...)
				})
				if all[2].logs.count(`level=WARN msg="another process with this node ID`) != 1 {
					t.Error("the older process did not warn exactly once")
				}
			})
		})
	}
}

func TestRestartedNodeRejoinsWhetherItsStateFileIsValidOrCorrupt(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "members.json")
	inBubble(t, func(w *world) {
		t := w.t
		all := w.startAll(3)
		cfg := w.config(4)
		cfg.State = FileState(path)
		p := w.start(cfg, gossipAddr(4))
		within(t, convergeTimeout, func() bool { return converged(append(all, p)...) })
		for range 50 {
			if err := p.SetState(t.Context(), ring.Active); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * time.Minute)
		epoch := p.Entry().Epoch
		p.kill()
		saved, err := FileState(path).Load()
		if err != nil || saved.Epoch < epoch || len(saved.Seeds) != 3 {
			t.Fatalf("saved %+v, %v; want at least epoch %d", saved, err, epoch)
		}
		// Without seeds, the node finds the others through its saved addresses.
		cfg.Seeds = nil
		p = w.start(cfg, gossipAddr(5))
		within(t, convergeTimeout, func() bool { return converged(append(all, p)...) })
		if got := p.Entry().Epoch; got <= epoch {
			t.Errorf("epoch %d after the restart, want above %d", got, epoch)
		}
		p.kill()
		if err := os.WriteFile(path, []byte("{broken"), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg.Seeds = w.config(4).Seeds
		p = w.start(cfg, gossipAddr(6))
		within(t, convergeTimeout, func() bool {
			return converged(append(all, p)...) && all[0].status("n4").Gossip == gossipAddr(6)
		})
		if p.logs.count("failed to read membership state") != 1 {
			t.Error("the broken file was not logged")
		}
	})
}
