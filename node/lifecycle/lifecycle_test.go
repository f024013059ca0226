package lifecycle_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/node/lifecycle"
	"github.com/ringmod/ringmod/ring"
)

// The first node becomes active immediately. Nodes that start at the same time become active within
// seconds, because there is no data to copy.
func TestNodesOfANewClusterBecomeActiveAndReady(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		first := w.start(1, fullyReplicated())
		w.start(2, fullyReplicated())
		w.start(3, fullyReplicated())
		time.Sleep(time.Millisecond)
		if got := first.Entry().State; got != ring.Active {
			t.Errorf("the first is %s, want active", got)
		}
		for i := range 3 {
			took := w.awaitState(fmt.Sprintf("n%d", i+1), ring.Active, 5*time.Second)
			t.Logf("n%d is active for all after %s", i+1, took)
		}
		for _, p := range w.all {
			w.awaitReady(p)
			p.copies.checkReadyCalls(t, true)
		}
	})
}

func TestMemberThatRestartsAloneBecomesReady(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		saved := &memState{}
		saved.saved.Epoch, saved.saved.State = 3, ring.Active
		p := w.startSaved(2, fullyReplicated(), saved)
		time.Sleep(4 * time.Second)
		if err := p.Ready(); err == nil {
			t.Error("ready without having reached a seed, want a 15 s wait")
		}
		time.Sleep(12 * time.Second)
		if err := p.Ready(); err != nil {
			t.Errorf("after 16 s: %v, want ready", err)
		}
	})
}

func TestJoiningNodeBecomesActiveWith95PercentOfItsDataOrAfter15Minutes(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		missing int64
		limit   time.Duration
	}{{50, time.Second}, {51, 16 * time.Minute}} {
		inBubble(t, func(w *world) {
			w.start(1, fullyReplicated())
			time.Sleep(time.Minute)
			c := &fakeCopies{missing: 1000}
			p := w.start(2, c)
			time.Sleep(time.Minute)
			if got, err := p.Entry().State, p.Ready(); got != ring.Joining || err == nil {
				t.Errorf("progress unknown: %s, ready %v, want joining", got, err)
			}
			c.set(func(c *fakeCopies) {
				if c.wakes < 5 {
					t.Errorf("%d anti-entropy rounds requested in a minute, want at least 5", c.wakes)
				}
				c.known, c.missing = true, 700
			})
			time.Sleep(time.Minute)
			if moved, ok := p.Moved(); p.Entry().State != ring.Joining || !ok || moved != 300 {
				t.Errorf("%s, %d of 1000 moved, want joining, 300", p.Entry().State, moved)
			}
			c.set(func(c *fakeCopies) { c.missing = test.missing })
			took := w.awaitState("n2", ring.Active, test.limit)
			if test.missing > 50 && took < 12*time.Minute {
				t.Errorf("%d of 1000 missing: active after %s", test.missing, took)
			}
			if _, ok := p.Moved(); ok {
				t.Error("Moved still reports progress after the join")
			}
		})
	}
}

func TestJoiningNodeBecomesActiveWhenTheOnlyNodeWithDataGoesDown(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		first := w.start(1, fullyReplicated())
		time.Sleep(time.Second)
		p := w.start(2, &fakeCopies{})
		time.Sleep(time.Minute)
		if got := p.Entry().State; got != ring.Joining {
			t.Errorf("%s, want joining", got)
		}
		delete(w.all, "n1")
		first.stop()
		w.awaitState("n2", ring.Active, 20*time.Second)
	})
}

// A ready node stays ready even if it later lacks data. After a restart, it waits for replication,
// but at most 15 min.
func TestRestartedNodeIsReadyOnceItHasItsDataOrAfter15Minutes(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		w.start(1, fullyReplicated())
		w.start(2, fullyReplicated())
		c := fullyReplicated()
		p := w.start(3, c)
		w.awaitReady(p)
		c.set(func(c *fakeCopies) { c.missing = 900 })
		time.Sleep(time.Minute)
		if err := p.Ready(); err != nil {
			t.Errorf("%v, want a ready node to stay ready", err)
		}
		p.stop()
		c = &fakeCopies{missing: 11}
		p = w.startSaved(3, c, p.saved)
		for _, step := range []struct {
			change func(c *fakeCopies)
			after  time.Duration
			want   string // substring of the error; "" means ready
		}{
			{func(*fakeCopies) {}, 10 * time.Second, "anti-entropy"},
			{func(c *fakeCopies) { c.known = true }, 10 * time.Second, "not yet replicated"},
			{func(*fakeCopies) {}, 14 * time.Minute, "not yet replicated"},
			{func(*fakeCopies) {}, time.Minute, ""},
		} {
			c.set(step.change)
			time.Sleep(step.after)
			if err := p.Ready(); (err == nil) != (step.want == "") || err != nil && !strings.Contains(err.Error(), step.want) {
				t.Errorf("%v, want %q", err, step.want)
			}
		}
		if got := p.Entry().State; got != ring.Active {
			t.Errorf("a restarted node is %s", got)
		}
		p.stop()
		p = w.startSaved(3, fullyReplicated(), p.saved)
		time.Sleep(5 * time.Second)
		if err := p.Ready(); err != nil {
			t.Errorf("a restart with all its data: %v after 5 s", err)
		}
	})
}

func TestNodeFetchesNoMemberTablesWhileItWaitsForItsData(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		w.awaitReady(w.start(1, fullyReplicated()))
		w.awaitReady(w.start(2, fullyReplicated()))
		p := w.start(3, fullyReplicated())
		w.awaitReady(p)
		p.stop()
		c := &fakeCopies{}
		p = w.startSaved(3, c, p.saved)
		time.Sleep(10 * time.Second)
		before := w.views.Load()
		time.Sleep(time.Minute)
		if got := w.views.Load() - before; got != 0 {
			t.Errorf("fetched %d tables in a minute, want none", got)
		}
		c.set(func(c *fakeCopies) { c.known = true })
		w.awaitReady(p)
		if w.views.Load() == before {
			t.Error("became ready without confirming again that other nodes list it as active")
		}
	})
}

func TestDrainWaitsForTheHandoverAndRunningStreams(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		w.start(1, fullyReplicated())
		w.start(2, fullyReplicated())
		c := &fakeCopies{known: true, left: 10, streams: 1}
		p := w.start(3, c)
		w.awaitReady(p)
		c.set(func(c *fakeCopies) { c.known = false })
		if err := p.Drain(t.Context(), time.Minute); err != nil {
			t.Fatal(err)
		}
		w.awaitState("n3", ring.Leaving, 5*time.Second)
		if err := p.Ready(); err == nil {
			t.Error("the node is ready while it is leaving")
		}
		c.checkReadyCalls(t, true, false)
		h, err := p.Handover()
		if err != nil || h.Known || h.Gone || h.Streams != 1 {
			t.Errorf("%+v, %v, want unknown progress", h, err)
		}
		c.set(func(c *fakeCopies) { c.known = true })
		time.Sleep(time.Minute)
		c.set(func(c *fakeCopies) { c.left = 4 })
		time.Sleep(time.Minute)
		h, err = p.Handover()
		if moved, ok := p.Moved(); err != nil || h != (lifecycle.Handover{Known: true, Objects: 4, Bytes: 400, Streams: 1}) || moved != 600 || !ok {
			t.Errorf("%+v, %v, %d moved, want 4 objects and 600", h, err, moved)
		}
		c.set(func(c *fakeCopies) { c.left = 0 })
		took := w.awaitState("n3", ring.Left, 10*time.Second)
		t.Logf("left %s after all was handed over", took)
		time.Sleep(30 * time.Second)
		if h, _ := p.Handover(); h.Gone {
			t.Error("Handover reports Gone while a stream is running")
		}
		c.set(func(c *fakeCopies) { c.streams = 0 })
		time.Sleep(time.Second)
		select {
		case <-p.Gone():
		default:
			t.Error("Gone is not closed although no stream is running")
		}
		if h, err := p.Handover(); err != nil || !h.Gone {
			t.Errorf("%+v, %v, want gone", h, err)
		}
		<-p.done
		if err := p.Drain(t.Context(), 0); err != nil {
			t.Errorf("repeated Drain: %v, want nil", err)
		}
	})
}

func TestDrainStopsWaitingForStreamsAfterTheTimeout(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		w.start(1, fullyReplicated())
		p := w.start(2, &fakeCopies{known: true, streams: 1})
		time.Sleep(10 * time.Second)
		start := time.Now()
		if err := p.Drain(t.Context(), 5*time.Second); err != nil {
			t.Fatal(err)
		}
		<-p.Gone()
		if took := time.Since(start); took < 5*time.Second || took > 15*time.Second {
			t.Errorf("left after %s, want 5 to 15 s", took)
		}
	})
}

func TestInterruptedDrainResumesAfterARestart(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		w.start(1, fullyReplicated())
		c := &fakeCopies{known: true, left: 3}
		p := w.start(2, c)
		time.Sleep(10 * time.Second)
		c.set(func(c *fakeCopies) { c.missing = 0 })
		if err := p.Drain(t.Context(), 0); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		p.stop()
		if _, err := p.Handover(); !errors.Is(err, lifecycle.ErrEnded) {
			t.Errorf("got %v, want ErrEnded", err)
		}
		p = w.startSaved(2, c, p.saved)
		w.awaitState("n2", ring.Leaving, 10*time.Second)
		time.Sleep(10 * time.Minute)
		if got := p.Entry().State; got != ring.Leaving {
			t.Errorf("%s while the handover is incomplete, want leaving", got)
		}
		c.set(func(c *fakeCopies) { c.left = 0 })
		<-p.Gone()
		p.stop()
		back := w.startSaved(2, fullyReplicated(), p.saved) // a node that has left joins again
		w.awaitState("n2", ring.Active, 10*time.Second)
		if back.saved.saved.State != ring.Active {
			t.Errorf("saved as %s", back.saved.saved.State)
		}
	})
}

// The last active node refuses to drain, and a drain stalls if all heirs go down.
func TestNodeCannotLeaveUnlessAnotherActiveNodeIsUp(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		p := w.start(1, fullyReplicated())
		time.Sleep(time.Second)
		if err := p.Drain(t.Context(), 0); !errors.Is(err, lifecycle.ErrLast) || p.Entry().State != ring.Active {
			t.Errorf("%v, %s, want ErrLast and active", err, p.Entry().State)
		}
		other := w.start(2, fullyReplicated())
		time.Sleep(10 * time.Second)
		p.copies.set(func(c *fakeCopies) { c.left = 1 })
		if err := p.Drain(t.Context(), 0); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		delete(w.all, "n2")
		other.stop()
		p.copies.set(func(c *fakeCopies) { c.left = 0 })
		time.Sleep(10 * time.Minute)
		if got := p.Entry().State; got != ring.Leaving {
			t.Errorf("%s although no other node is up, want leaving", got)
		}
	})
}

func TestLastNodeOfARegionDrainsIfAnotherRegionIsUp(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		w.start(1, fullyReplicated())
		p := w.start(2, &fakeCopies{known: true, region: "us"})
		w.awaitReady(p)
		if err := p.Drain(t.Context(), 0); err != nil {
			t.Fatal(err)
		}
		w.awaitState("n2", ring.Left, 10*time.Second)
	})
}
