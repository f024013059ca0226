package member

import (
	"context"
	"fmt"
	"math"
	"sync"
	"testing"
	"time"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// fakeTombstones is an append-only implementation of Tombstones.
type fakeTombstones struct {
	mu      sync.Mutex
	all     []*ringmodv1.Tombstone
	changed chan struct{}
}

func newFakeTombstones() *fakeTombstones { return &fakeTombstones{changed: make(chan struct{})} }

func (g *fakeTombstones) add(n int, epoch uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for range n {
		g.all = append(g.all, &ringmodv1.Tombstone{Name: fmt.Sprintf("a.b/m%d/@latest", len(g.all)), Epoch: epoch})
	}
	close(g.changed)
	g.changed = make(chan struct{})
}

func (g *fakeTombstones) Changed() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.changed
}

func (g *fakeTombstones) News(seq uint64) ([]*ringmodv1.Tombstone, uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.all[seq:], uint64(len(g.all))
}

// A Follower, which streams updates from a member, receives the existing tombstones in batches. It
// receives each new one immediately, even if its epoch is lower than those already received.
func TestFollowerReceivesEachTombstoneOnce(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		t := w.t
		g := newFakeTombstones()
		g.add(2*maxBatch+5, 7)
		p := w.startAll(1, func(cfg *Config) { cfg.Tombstones, cfg.Private = g, "corp.example.com" })[0]
		servers := newGRPCNetwork(t)
		servers.serveMember(p)
		var mu sync.Mutex
		received := map[string]int{}
		private := ""
		f := servers.follow(func(cfg *FollowerConfig) {
			cfg.OnMessage = func(_ context.Context, msg *ringmodv1.WatchViewResponse) {
				mu.Lock()
				defer mu.Unlock()
				private = msg.GetPrivate()
				batch := msg.GetTombstones()
				if len(batch) > maxBatch {
					t.Errorf("%d tombstones in one message", len(batch))
				}
				for _, tombstone := range batch {
					received[tombstone.GetName()]++
				}
			}
		}, firstAddr)
		<-f.Joined()
		check := func(want int) {
			t.Helper()
			time.Sleep(time.Second)
			mu.Lock()
			defer mu.Unlock()
			if private != "corp.example.com" {
				t.Errorf("private patterns are %q, want corp.example.com", private)
			}
			if len(received) != want {
				t.Errorf("received %d tombstones, want %d", len(received), want)
			}
			for name, n := range received {
				if n != 1 {
					t.Errorf("received %s %d times", name, n)
				}
			}
		}
		check(2*maxBatch + 5)
		g.add(1, 3)
		check(2*maxBatch + 6)
		time.Sleep(time.Minute)
		g.add(1, 9)
		check(2*maxBatch + 7)
	})
}

func TestWatchViewSkipsTombstonesUpToTheRequestedEpoch(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		t := w.t
		g := newFakeTombstones()
		g.add(1, 3)
		g.add(1, 7)
		p := w.startAll(1, func(cfg *Config) { cfg.Tombstones = g })[0]
		servers := newGRPCNetwork(t)
		servers.serveMember(p)
		stream, err := servers.client().WatchView(t.Context(), &ringmodv1.WatchViewRequest{TombstoneEpoch: 3})
		if err != nil {
			t.Fatal(err)
		}
		msg, err := stream.Recv()
		if err != nil || len(msg.GetTombstones()) != 1 || msg.GetTombstones()[0].GetEpoch() != 7 {
			t.Errorf("got %v, %v", msg.GetTombstones(), err)
		}
	})
}

func TestWatchViewOmitsTheMembersIfOnlySettingsAreRequested(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		t := w.t
		servers := newGRPCNetwork(t)
		servers.serveMember(w.startAll(1, func(cfg *Config) { cfg.Private = "example.com" })[0])
		stream, err := servers.client().WatchView(t.Context(), &ringmodv1.WatchViewRequest{TombstoneEpoch: math.MaxUint64})
		if err != nil {
			t.Fatal(err)
		}
		msg, err := stream.Recv()
		if err != nil || msg.GetPrivate() != "example.com" || msg.GetView().GetCluster() == "" || len(msg.GetView().GetMembers()) > 0 {
			t.Errorf("got %v, %v", msg, err)
		}
	})
}
