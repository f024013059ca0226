package member

import (
	"fmt"
	"testing"
	"time"

	"github.com/ringmod/ringmod/ring"
)

// resumeFrom configures a node to resume the lifecycle state of its previous run, which it loads
// from the given storage.
func resumeFrom(state State) func(*Config) {
	return func(c *Config) { c.Entry.State, c.State = ring.Joining, state }
}

// A node normally starts in the state saved in its data directory. That state can change when the
// node receives its previous run's entry from other members.
func TestRestartedNodeCombinesSavedAndGossipedState(t *testing.T) {
	t.Parallel()
	const none = ring.State(0)
	for _, test := range []struct {
		saved, known   ring.State
		initial, final ring.State
	}{
		{none, none, ring.Joining, ring.Joining},
		{none, ring.Active, ring.Joining, ring.Active}, // the data directory was lost
		{none, ring.Leaving, ring.Joining, ring.Leaving},
		{none, ring.Joining, ring.Joining, ring.Joining},
		{none, ring.Left, ring.Joining, ring.Joining},
		{none, ring.Forgotten, ring.Joining, ring.Joining},
		{ring.Active, none, ring.Active, ring.Active},
		{ring.Active, ring.Active, ring.Active, ring.Active},
		{ring.Active, ring.Forgotten, ring.Active, ring.Joining},
		{ring.Joining, none, ring.Joining, ring.Joining},
		{ring.Joining, ring.Joining, ring.Joining, ring.Joining},
		{ring.Leaving, ring.Leaving, ring.Leaving, ring.Leaving},
		{ring.Leaving, none, ring.Leaving, ring.Leaving},
		{ring.Left, ring.Left, ring.Joining, ring.Joining},
	} {
		t.Run(fmt.Sprint("saved ", test.saved, ", known as ", test.known), func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(w *world) {
				t := w.t
				rest := w.startAll(2)
				if test.known != none {
					w.runUntilState(4, test.known)
				}
				state := &memState{}
				if test.saved != none {
					state.saved = Saved{Epoch: 3, State: test.saved}
				}
				cfg := w.config(4)
				resumeFrom(state)(&cfg)
				p := w.start(cfg, gossipAddr(5))
				time.Sleep(time.Millisecond)
				if got := p.Entry().State; got != test.initial && got != test.final {
					t.Errorf("begins as %s, want %s", got, test.initial)
				}
				within(t, convergeTimeout, func() bool { return converged(append(rest, p)...) })
				for _, observer := range append(rest, p) {
					if got := observer.status("n4").Entry.State; got != test.final {
						t.Errorf("%s sees it %s, want %s", observer.id, got, test.final)
					}
				}
				if saved, _ := state.Load(); saved.State != test.final {
					t.Errorf("saved as %s, want %s", saved.State, test.final)
				}
			})
		})
	}
}

// runUntilState starts node n and stops it again, leaving its entry in the given state.
func (w *world) runUntilState(n int, last ring.State) {
	w.t.Helper()
	p := w.start(w.config(n), gossipAddr(n))
	all := []*proc{w.all[0], w.all[1], p}
	within(w.t, convergeTimeout, func() bool { return converged(all...) })
	if last != ring.Forgotten {
		if err := p.SetState(w.t.Context(), last); err != nil {
			w.t.Fatal(err)
		}
		within(w.t, convergeTimeout, func() bool { return w.all[0].status(p.id).Entry.State == last })
	}
	p.stop()
	within(w.t, convergeTimeout, func() bool { return !w.all[0].Up(p.id) })
	if last == ring.Forgotten {
		if err := w.all[0].Forget(w.t.Context(), p.id, false); err != nil {
			w.t.Fatal(err)
		}
	}
}

// The two cases are the first node of a new cluster, and a node whose data directory was written by
// an older release that did not save the lifecycle state.
func TestNodeWithoutSeedsOrSavedLifecycleStateStartsActive(t *testing.T) {
	t.Parallel()
	for _, saved := range []Saved{{}, {Epoch: 7, Seeds: []string{gossipAddr(9).String()}}} {
		inBubble(t, func(w *world) {
			cfg := w.config(1)
			cfg.Seeds = nil
			resumeFrom(&memState{saved: saved})(&cfg)
			p := w.start(cfg, gossipAddr(1))
			time.Sleep(time.Millisecond)
			if got := p.View().Current().Size("eu"); p.Entry().State != ring.Active || got != 1 {
				w.t.Errorf("%+v: starts as %s with %d nodes in the placement, want active with 1", saved, p.Entry().State, got)
			}
		})
	}
}

// The forgotten node still has its data, so it does not need to go through the Joining state again.
func TestNodeForgottenDuringANetworkPartitionReturnsAsActive(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		t := w.t
		all := w.startAll(5)
		cfg := w.config(6)
		resumeFrom(&memState{saved: Saved{Epoch: 1, State: ring.Active}})(&cfg)
		p := w.start(cfg, gossipAddr(6))
		all = append(all, p)
		within(t, convergeTimeout, func() bool { return converged(all...) })
		w.net.Isolate(p.addr)
		time.Sleep(11 * time.Minute)
		if all[0].inView("n6") {
			t.Fatal("n6 was not forgotten")
		}
		w.net.Heal()
		within(t, convergeTimeout, func() bool { return converged(all...) })
		if got := all[0].status("n6").Entry.State; got != ring.Active {
			t.Errorf("n6 is %s, want active", got)
		}
	})
}
