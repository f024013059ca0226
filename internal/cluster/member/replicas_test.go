package member

import (
	"testing"
	"time"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Nodes restart one by one with a different replica count. Nodes, gateways and Followers all switch
// to the new count after the same restart, and no node drops out of the placement.
func TestRollingReplicaCountChangeKeepsAllNodesInThePlacement(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		t := w.t
		const nodes = 4
		all := w.startAll(nodes)
		cfg := w.config(9)
		cfg.Entry.Role, cfg.Entry.Addr, cfg.Spec.Replicas = ring.Gateway, "", 5
		gateway := w.start(cfg, gossipAddr(9))
		servers := newGRPCNetwork(t)
		servers.serveMember(all[nodes-1])
		f := servers.follow(nil, all[nodes-1].Entry().Addr)
		advertised := watchReplicas(t, servers, all[nodes-1].Entry().Addr)
		check := func(when string, want int) {
			t.Helper()
			within(t, convergeTimeout, func() bool { return converged(append(all, gateway)...) && f.agrees(gateway) })
			time.Sleep(2 * debounce)
			for _, v := range []*ring.View{all[0].View(), gateway.View(), f.View()} {
				if got := v.Spec().Replicas; got != want || len(v.Members()) != nodes {
					t.Errorf("%s: %d replicas on %d nodes, want %d on all", when, got, len(v.Members()), want)
				}
			}
			if last := <-advertised; last != want {
				t.Errorf("%s: WatchView reports %d replicas, want %d", when, last, want)
			}
		}
		check("in the beginning", 2)
		for i, want := range []int{2, 3, 3} {
			all[i].stop()
			cfg := w.config(i + 1)
			cfg.Spec.Replicas, cfg.Seeds = 3, []string{gossipAddr(nodes).String()}
			all[i] = w.start(cfg, gossipAddr(20+i))
			check(cfg.Entry.ID+" has 3", want)
		}
		if gateway.logs.count("owns no partitions") > 0 {
			t.Error("the gateway logged that a node owns no partitions")
		}
	})
}

// watchReplicas returns a channel that always yields the replica count last sent by the member at
// addr. Gateways that run an older release rely on that value instead of computing it.
func watchReplicas(t *testing.T, servers *grpcNetwork, addr string) <-chan int {
	t.Helper()
	servers.listeners[firstAddr] = servers.listeners[addr]
	stream, err := servers.client().WatchView(t.Context(), &ringmodv1.WatchViewRequest{})
	if err != nil {
		t.Fatal(err)
	}
	received, last := make(chan int), make(chan int)
	go func() {
		defer close(received)
		for {
			msg, err := stream.Recv()
			if err != nil {
				return
			}
			if spec := msg.GetView().GetSpec(); spec != nil {
				received <- int(spec.GetReplicas())
			}
		}
	}()
	go func() {
		current, ok := <-received
		for ok {
			select {
			case last <- current:
			case n, more := <-received:
				current, ok = n, more
			}
		}
	}()
	return last
}

// Members that run an older release strip the replica setting from the entries that they relay, and
// never adopt that setting themselves.
func TestReplicaSettingSurvivesBeingRelayedByOlderReleases(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		t := w.t
		all := w.startAll(2)
		if err := all[0].SetReplicas(t.Context(), 3); err != nil {
			t.Fatal(err)
		}
		want := ring.ReplicaSetting{Count: 3, Generation: 1}
		within(t, convergeTimeout, func() bool { return all[0].status("n2").Entry.Replicas == want })
		relayed, before := all[0].Snapshot(), all[0].Entry()
		for _, m := range relayed.GetMembers() {
			m.ReplicaSetting = nil
		}
		if err := all[0].Merge(relayed); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if all[0].Entry() != before || all[0].status("n2").Entry.Replicas != want {
			t.Errorf("the relayed table changed the entries: %+v", all[0].Members())
		}

		var older ring.Members
		for _, p := range relayed.GetMembers() {
			m, err := decodeMember(p)
			if err != nil {
				t.Fatal(err)
			}
			_, _ = older.Put(m)
		}
		if view, err := ring.NewView(ring.DefaultSpec(), &older); err != nil || view.Digest() != all[0].View().Digest() || view.Spec().Replicas != 3 {
			t.Errorf("an older release computes a different placement (%v)", err)
		}
	})
}

func TestInvalidReplicaSettingsAreIgnored(t *testing.T) {
	t.Parallel()
	for _, bad := range []ring.ReplicaSetting{{Count: 6, Generation: 1}, {Generation: 1}, {Count: 3}, {Count: 3, Generation: ring.MaxEpoch}} {
		inBubble(t, func(w *world) {
			p := w.startAll(1, resumeFrom(&memState{saved: Saved{Epoch: 9, State: ring.Active, Replicas: bad}}))[0]
			table := p.Snapshot()
			table.Members[0].Id = "n2"
			table.Members[0].ReplicaSetting = &ringmodv1.ReplicaSetting{Count: uint32(bad.Count), Generation: bad.Generation}
			_ = p.Merge(table)
			time.Sleep(time.Minute)
			if got := p.Entry(); got.Replicas != (ring.ReplicaSetting{}) || got.Epoch <= 9 || p.Stats().Refused != 1 {
				w.t.Errorf("%+v: the entry is %+v, and %d were rejected", bad, got, p.Stats().Refused)
			}
		})
	}
}
