package lifecycle_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/node/antientropy"
	"github.com/ringmod/ringmod/node/lifecycle"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// world is a simulated cluster in a synctest bubble.
type world struct {
	t   *testing.T
	net *membertest.Network
	all map[string]*proc // by ID; used only by the test's goroutine

	byID  sync.Map     // maps IDs to *proc; used for concurrent calls between nodes
	views atomic.Int64 // number of GetView calls
}

// proc is a simulated node. It stores no data; its copies field fakes the replication progress.
type proc struct {
	*member.Membership
	*lifecycle.Life

	w      *world
	copies *fakeCopies
	saved  *memState
	stop   func()
	done   chan struct{}
}

// inBubble runs f in virtual time and then stops all nodes.
func inBubble(t *testing.T, f func(w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, net: membertest.New(1), all: map[string]*proc{}}
		defer func() {
			for _, p := range w.all {
				p.stop()
			}
			time.Sleep(time.Minute) // let memberlist's timers expire
		}()
		f(w)
	})
}

// start runs node n with empty saved state. Node 1 is the seed of all others.
func (w *world) start(n int, c *fakeCopies) *proc { return w.startSaved(n, c, &memState{}) }

func (w *world) startSaved(n int, c *fakeCopies, saved *memState) *proc {
	w.t.Helper()
	gossip := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(n)}), 8083)
	transport, err := w.net.Listen(gossip)
	if err != nil {
		w.t.Fatal(err)
	}
	id := fmt.Sprintf("n%d", n)
	cfg := member.Config{
		Cluster: "test", Spec: ring.DefaultSpec(), Transport: transport, State: saved, Logger: slog.New(slog.DiscardHandler),
		Entry: ring.Member{ID: id, State: ring.Joining, Role: ring.Node, Region: cmp.Or(c.region, "eu"), Addr: id + ":8082"},
	}
	if n > 1 {
		cfg.Seeds = []string{"10.0.0.1:8083"}
	}
	p := &proc{w: w, copies: c, saved: saved, done: make(chan struct{})}
	if p.Membership, err = member.New(cfg); err != nil {
		w.t.Fatal(err)
	}
	c.view = p.Membership.View
	p.Life = lifecycle.New(lifecycle.Config{
		Membership: p.Membership, Conns: conns{w}, Copies: c, Streams: c.running, OnReady: c.onReady,
	})
	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = p.Membership.Run(ctx) })
	running.Go(func() {
		defer close(p.done)
		_ = p.Life.Run(ctx)
	})
	p.stop = func() {
		cancel()
		running.Wait()
	}
	w.all[id] = p
	w.byID.Store(id, p)
	return p
}

// fakeCopies implements lifecycle.Copies with values set by the test. It also provides the Streams and
// OnReady callbacks.
type fakeCopies struct {
	view   func() *ring.View
	region string // the node's region; "" means eu

	mu         sync.Mutex
	known      bool
	missing    int64 // missing bytes, out of 1000
	left       int64
	streams    int
	wakes      int
	readyCalls []bool // arguments of the OnReady calls so far
}

func (c *fakeCopies) set(change func(c *fakeCopies)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(c)
}

func (c *fakeCopies) Progress() (antientropy.Progress, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	parts := 0
	if c.missing > 0 {
		parts = ring.Partitions
	}
	return antientropy.Progress{Missing: c.missing, Total: 1000, Partitions: parts}, c.known
}

func (c *fakeCopies) Left() (objects, bytes int64, known bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.left, 100 * c.left, c.known
}

func (c *fakeCopies) Wake() { c.set(func(c *fakeCopies) { c.wakes++ }) }

func (c *fakeCopies) running() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.streams
}

func (c *fakeCopies) onReady(ready bool) {
	c.set(func(c *fakeCopies) { c.readyCalls = append(c.readyCalls, ready) })
}

func (c *fakeCopies) checkReadyCalls(t *testing.T, want ...bool) {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Equal(c.readyCalls, want) {
		t.Errorf("OnReady calls: %v, want %v", c.readyCalls, want)
	}
}

func fullyReplicated() *fakeCopies { return &fakeCopies{known: true} }

// memState is an in-memory member.State.
type memState struct {
	mu    sync.Mutex
	saved member.Saved
}

func (s *memState) Load() (member.Saved, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.saved, nil
}

func (s *memState) Save(saved member.Saved) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.saved = saved
	return nil
}

// conns implements lifecycle.Conns by serving GetView directly from the called node's member table.
type conns struct{ w *world }

func (c conns) Conn(id string) (grpc.ClientConnInterface, error) {
	if p, ok := c.w.byID.Load(id); ok {
		return conn{p: p.(*proc)}, nil
	}
	return nil, errors.New("unknown")
}

type conn struct {
	grpc.ClientConnInterface

	p *proc
}

func (c conn) Invoke(_ context.Context, method string, _, reply any, _ ...grpc.CallOption) error {
	if method != ringmodv1.ClusterService_GetView_FullMethodName {
		c.p.w.t.Errorf("unexpected call of %s", method)
	}
	c.p.w.views.Add(1)
	proto.Merge(reply.(proto.Message), &ringmodv1.GetViewResponse{View: c.p.Snapshot()})
	return nil
}

// awaitState waits until all nodes see the node with the given ID in the wanted state, and returns
// the elapsed time. At least one must see that state within limit, and the others within
// limit+gossipRepair.
func (w *world) awaitState(id string, want ring.State, limit time.Duration) time.Duration {
	w.t.Helper()
	start := time.Now()
	for {
		seen := 0
		for _, p := range w.all {
			for _, s := range p.Members() {
				if s.Entry.ID == id && s.Entry.State == want {
					seen++
				}
			}
		}
		if seen == len(w.all) {
			return time.Since(start)
		}
		if waited := time.Since(start); waited > limit && (seen == 0 || waited > limit+gossipRepair) {
			w.t.Fatalf("%s is %s on only %d of %d nodes after %s", id, want, seen, len(w.all), limit)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// gossipRepair is the extra time allowed for a state change to reach all members. Gossip picks
// recipients at random and can miss a member, which then waits for the next full state exchange.
const gossipRepair = 2 * time.Minute

// awaitReady polls until p is ready, which depends on gossip having reached the others.
func (w *world) awaitReady(p *proc) {
	w.t.Helper()
	for deadline := time.Now().Add(gossipRepair); p.Ready() != nil; time.Sleep(time.Second) {
		if time.Now().After(deadline) {
			w.t.Fatalf("not ready: %v", p.Ready())
		}
	}
}
