package member

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"google.golang.org/protobuf/proto"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// A member receives random bytes and corrupted copies of real messages. It must keep running, keep
// only valid entries and limit its logging.
func TestMalformedGossipDoesNotDisruptTheCluster(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		t := w.t
		all := w.startAll(3)
		noise := w.open(gossipAddr(66))
		defer func() { _ = noise.Shutdown() }()
		rnd := rand.New(rand.NewPCG(1, 2))
		label := append([]byte{244, byte(len("test"))}, "test"...) // 244 is memberlist's hasLabelMsg
		meta := delegate{all[0].Membership}.NodeMeta(512)
		state := delegate{all[0].Membership}.LocalState(false)
		for range 3000 {
			var b []byte
			switch rnd.IntN(3) {
			case 0:
				b = make([]byte, rnd.IntN(600))
				for i := range b {
					b[i] = byte(rnd.Uint32())
				}
			case 1:
				b = bytes.Clone(meta)
			case 2:
				b = bytes.Clone(state)
			}
			for range rnd.IntN(4) {
				if len(b) > 0 {
					b[rnd.IntN(len(b))] = byte(rnd.Uint32())
				}
			}
			b = append([]byte{byte(rnd.IntN(16))}, b...) // a random message type
			if rnd.IntN(2) == 0 {
				b = append(bytes.Clone(label), b...)
			}
			if _, err := noise.WriteTo(b, gossipAddr(1).String()); err != nil {
				t.Fatal(err)
			}
			delegate{all[0].Membership}.NotifyMsg(b)
			delegate{all[0].Membership}.MergeRemoteState(b, true)
			if rnd.IntN(10) == 0 {
				conn, err := noise.DialTimeout(gossipAddr(1).String(), time.Second)
				if err != nil {
					t.Fatal(err)
				}
				_, _ = conn.Write(b)
				conn.Close()
			}
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(time.Minute)
		for _, s := range all[0].Members() {
			if err := s.Entry.Check(); err != nil {
				t.Error(err)
			}
		}
		if !converged(all...) {
			t.Errorf("n1 sees %v", all[0].upIDs())
		}
		if got := all[0].logs.count("\n"); got > 800 {
			t.Errorf("%d lines of log", got)
		}
	})
}

// rawDelegate is a memberlist.Delegate that sends fixed bytes as both its metadata and its table.
type rawDelegate []byte

func (s rawDelegate) NodeMeta(int) []byte             { return s }
func (s rawDelegate) NotifyMsg([]byte)                {}
func (s rawDelegate) GetBroadcasts(int, int) [][]byte { return nil }
func (s rawDelegate) LocalState(bool) []byte          { return s }
func (s rawDelegate) MergeRemoteState([]byte, bool)   {}

func TestMemberWithInvalidMetadataIsRejected(t *testing.T) {
	t.Parallel()
	encode := func(edit func(*ringmodv1.Member)) []byte {
		p := meta{entry: entry("bad", 5)}.encode()
		edit(p.GetMember())
		b, err := proto.Marshal(p)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	for _, tt := range []struct {
		name string
		meta []byte
		want string
	}{
		{"nothing", nil, "versions 0 to 0"},
		{"garbage", []byte("garbage"), "reading metadata"},
		{"as much garbage as fits", bytes.Repeat([]byte{0xff}, memberlist.MetaMaxSize), "reading metadata"},
		{"a later version", encode(func(m *ringmodv1.Member) { m.ProtocolMin, m.ProtocolMax = 2, 3 }), "versions 2 to 3, but this process uses 1"},
		{"another name", encode(func(m *ringmodv1.Member) { m.Id = "n1" }), "metadata belongs to n1"},
		{"no region", encode(func(m *ringmodv1.Member) { m.Region = "" }), "region"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(w *world) {
				t := w.t
				all := w.startAll(2)
				c := memberlist.DefaultLANConfig()
				c.Name, c.Label, c.Transport = gossipName("bad", bootString(6)), "test", w.open(gossipAddr(66))
				c.AdvertiseAddr, c.AdvertisePort = gossipAddr(66).Addr().String(), int(gossipAddr(66).Port())
				c.Delegate, c.LogOutput = rawDelegate(tt.meta), io.Discard
				bad, err := memberlist.Create(c)
				if err != nil {
					t.Fatal(err)
				}
				for range 12 {
					_, _ = bad.Join([]string{gossipAddr(1).String()})
					time.Sleep(10 * time.Second)
				}
				if !converged(all...) || len(all[0].Members()) != 2 || all[0].Stats().Refused == 0 {
					t.Errorf("n1 sees %v, counted %+v", all[0].upIDs(), all[0].Stats())
				}
				if got := all[0].logs.count(tt.want); got < 1 || got > 2 { // once for the metadata and possibly once for the member table
					t.Errorf("logged the cause %d times, want once or twice", got)
				}
				if err := bad.Shutdown(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// fakeResolver returns the same settable result for every host.
type fakeResolver struct {
	mu      sync.Mutex
	addrs   []netip.Addr
	err     error
	lookups int
}

func (n *fakeResolver) LookupNetIP(context.Context, string, string) ([]netip.Addr, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lookups++
	return n.addrs, n.err
}

func (n *fakeResolver) set(err error, addrs ...netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.addrs, n.err = addrs, err
}

func TestMemberJoinsAfterItsSeedResolvesToANewAddress(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		t := w.t
		dns := &fakeResolver{err: errors.New("lookup seeds: no such host")}
		cfg := w.config(1)
		cfg.Seeds, cfg.Resolver = []string{"seeds:8083"}, dns
		p := w.start(cfg, gossipAddr(1))
		time.Sleep(5 * time.Minute)
		if got := p.logs.count("failed to resolve seed"); got != 1 {
			t.Errorf("logged the failed lookup %d times, want once", got)
		}
		dns.set(nil, gossipAddr(1).Addr()) // the node's own address
		time.Sleep(5 * time.Minute)
		if got := p.Stats(); got.Joins != 0 {
			t.Errorf("joined itself: %+v", got)
		}
		other := w.config(2)
		other.Seeds = nil
		q := w.start(other, gossipAddr(2))
		dns.set(nil, gossipAddr(1).Addr(), gossipAddr(2).Addr())
		took := within(t, 25*time.Second, func() bool { return converged(p, q) })
		t.Logf("joined %s after the DNS change", took)
		joins := p.Stats().Joins
		time.Sleep(5 * time.Minute)
		if got := p.Stats().Joins; got != joins {
			t.Errorf("%d join attempts although the seed is up", got-joins)
		}
	})
}

func TestSingleDeadMemberIsRetriedWithoutBackoff(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		t := w.t
		all := w.startAll(3)
		all[2].kill()
		before := all[0].Stats().Joins
		time.Sleep(9 * time.Minute)
		// Each round of rejoin attempts tries at least one address, so the backoff has no effect if
		// only one member is dead.
		if got := all[0].Stats().Joins - before; got < 20 || got > 75 {
			t.Errorf("%d attempts in 9 minutes", got)
		}
	})
}

func TestNodeRestartedWithoutASavedEpochOverridesItsOldEntry(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		t := w.t
		all := w.startAll(3)
		for range 20 {
			if err := all[2].SetState(t.Context(), ring.Active); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		all[2].kill()
		cfg := w.config(3)
		cfg.Entry.Addr = "10.0.0.77:8082"
		back := w.start(cfg, gossipAddr(77))
		took := within(t, convergeTimeout, func() bool {
			addr, _ := all[0].Addr("n3")
			return addr == cfg.Entry.Addr && converged(all[0], all[1], back)
		})
		t.Logf("known at the new address after %s", took)
	})
}

// A node must be able to announce that it is read-only even while a write of its saved member
// addresses hangs on the disk.
func TestSetReadOnlyDoesNotBlockOnAHungDisk(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		t := w.t
		state := &memState{}
		all := w.startAll(2, func(c *Config) {
			if c.Entry.ID == "n1" {
				c.State = state
			}
		})
		state.mu.Lock()
		state.block = make(chan struct{})
		state.mu.Unlock()
		all = append(all, w.start(w.config(3), gossipAddr(3))) // a new member's address makes n1 save its state
		time.Sleep(2 * saveInterval)
		result := make(chan error, 1)
		go func() { result <- all[0].SetReadOnly(t.Context(), true) }()
		for range 1_000_000 { // spin, because virtual time stops while a goroutine waits for a mutex
			if len(result) == 0 {
				runtime.Gosched()
			}
		}
		if len(result) == 0 {
			t.Error("SetReadOnly blocks on the disk")
		}
		close(state.block)
		if err := <-result; err != nil {
			t.Error(err)
		}
		within(t, convergeTimeout, func() bool { return converged(all...) })
	})
}

func TestNodeWithDifferentPlacementSettingsOwnsNoPartitions(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		t := w.t
		all := w.startAll(2)
		cfg := w.config(3)
		cfg.Spec.VirtualNodes++
		other := w.start(cfg, gossipAddr(3))
		within(t, 10*time.Second, func() bool { return all[0].Up("n3") && other.Up("n1") })
		time.Sleep(time.Second)
		if all[0].inView("n3") || other.inView("n1") {
			t.Error("a node with different placement settings is in the view")
		}
		if all[0].logs.count("different placement settings") != 1 {
			t.Error("the mismatch was not logged exactly once")
		}
	})
}

func TestMemberlistLogLinesAreConvertedToSlogAndRateLimited(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	w := newLogWriter(slog.New(slog.NewTextHandler(&b, &slog.HandlerOptions{
		Level: slog.LevelDebug,
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey {
				return slog.Attr{}
			}
			return a
		},
	})))
	for _, tt := range []struct{ line, want string }{
		{"2006/01/02 15:04:05 [DEBUG] memberlist: a\n", "level=DEBUG msg=memberlist text=a\n"},
		{"2006/01/02 15:04:05 [INFO] memberlist: b\n", "level=INFO msg=memberlist text=b\n"},
		{"2006/01/02 15:04:05 [WARN] memberlist: c [x] d\n", "level=WARN msg=memberlist text=\"c [x] d\"\n"},
		{"2006/01/02 15:04:05 [ERR] memberlist: e\n", "level=ERROR msg=memberlist text=e\n"},
		{"[ERR] Failed to f\n", "level=ERROR msg=memberlist text=\"Failed to f\"\n"},
		{"[ERR] memberlist: Failed fallback TCP ping: EOF\n", "level=DEBUG msg=memberlist text=\"Failed fallback TCP ping: EOF: " + hintPeerClosed + "\"\n"},
		{"[ERR] memberlist: Failed to send gossip: write udp: use of closed network connection\n", "level=DEBUG msg=memberlist text=\"Failed to send gossip: write udp: use of closed network connection\"\n"},
		{"[ERR] memberlist: Failed fallback TCP ping: timeout 1.5s: read tcp: i/o timeout\n", "level=WARN msg=memberlist text=\"Failed fallback TCP ping: timeout 1.5s: read tcp: i/o timeout\"\n"},
		{"[ERR] memberlist: Push/Pull with n2 failed: connect: connection refused\n", "level=WARN msg=memberlist text=\"Push/Pull with n2 failed: connect: connection refused\"\n"},
		{"Err: g\n", "level=WARN msg=memberlist text=\"Err: g\"\n"},
	} {
		b.Reset()
		if n, err := w.Write([]byte(tt.line)); n != len(tt.line) || err != nil {
			t.Errorf("write: %d, %v", n, err)
		}
		if got := b.String(); got != tt.want {
			t.Errorf("got %q, want %q", got, tt.want)
		}
	}
	b.Reset()
	for range 1000 {
		_, _ = w.Write([]byte("[ERR] memberlist: " + strings.Repeat("x", 10000)))
	}
	if got := b.Len(); got > logBurst*(logLineMax+100) {
		t.Errorf("a flood of errors takes %d bytes of log", got)
	}
}
