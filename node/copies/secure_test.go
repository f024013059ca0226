package copies_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/copies"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestSecureSucceedsOnlyIfAnotherNodeConfirmsThatItHasACopy(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name     string
		set      func(*fakePeers)
		ok       bool
		alone    bool
		duration time.Duration
	}{
		{"replica already has the object", func(*fakePeers) {}, true, false, 0},
		{"replica confirms only an announcement with Wait set", func(o *fakePeers) {
			o.outcome = func(string) ringmodv1.Outcome {
				if o.requests[len(o.requests)-1].GetWait() {
					return held
				}
				return wanted
			}
		}, true, false, 0},
		{"replica cannot pull the object", func(o *fakePeers) { o.outcome = func(string) ringmodv1.Outcome { return wanted } }, false, false, 0},
		{"replica declines", func(o *fakePeers) { o.outcome = func(string) ringmodv1.Outcome { return declined } }, false, false, 0},
		{"replica has different content", func(o *fakePeers) { o.outcome = func(string) ringmodv1.Outcome { return conflict } }, false, false, 0},
		{"replica is down", func(o *fakePeers) { o.down = true }, false, true, 0},
		{"call fails", func(o *fakePeers) { o.callErr = status.Error(codes.Unavailable, "gone") }, false, false, 0},
		{"replica is unresponsive", func(o *fakePeers) { o.unresponsive = true }, false, false, 1500 * time.Millisecond},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, viewOf(t, "a1", "a2", "b1"), copies.Config{})
				test.set(r.peers)
				r.put(modName(0))
				start := time.Now()
				err := r.Secure(t.Context(), target.MustParse(modName(0)))
				took := time.Since(start)
				if (err == nil) != test.ok || errors.Is(err, copies.ErrAlone) != test.alone {
					t.Errorf("got %v, want success: %t, ErrAlone: %t", err, test.ok, test.alone)
				}
				if took != test.duration {
					t.Errorf("took %v, want %v", took, test.duration)
				}
			})
		})
	}
}

// Background replication must still deliver the object once the replica recovers.
func TestSecureTemporarilySkipsAnUnresponsiveReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, viewOf(t, "a1", "a2", "b1"), copies.Config{})
		r.peers.unresponsive = true
		r.put(modName(0))
		if err := r.Secure(t.Context(), target.MustParse(modName(0))); err == nil || errors.Is(err, copies.ErrAlone) {
			t.Errorf("got %v, want an error for the unresponsive node", err)
		}
		start := time.Now()
		if err := r.Secure(t.Context(), target.MustParse(modName(0))); !errors.Is(err, copies.ErrAlone) || time.Since(start) > 0 {
			t.Errorf("second call: %v after %v, want %v immediately", err, time.Since(start), copies.ErrAlone)
		}
		r.peers.mu.Lock()
		r.peers.unresponsive = false
		r.peers.mu.Unlock()
		time.Sleep(11 * time.Second)
		if err := r.Secure(t.Context(), target.MustParse(modName(0))); err != nil {
			t.Errorf("after the node recovered: %v", err)
		}
		time.Sleep(time.Minute)
		if lag := r.Lag(); lag > 0 {
			t.Errorf("the object is still unconfirmed after %v", lag)
		}
	})
}

func TestCancelingSecureDoesNotMarkTheReplicaUnresponsive(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, viewOf(t, "a1", "a2", "b1"), copies.Config{})
		r.peers.unresponsive = true
		r.put(modName(0))
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, cancel)
		if err := r.Secure(ctx, target.MustParse(modName(0))); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want context.Canceled", err)
		}
		r.peers.set(func() { r.peers.unresponsive = false })
		if err := r.Secure(t.Context(), target.MustParse(modName(0))); err != nil {
			t.Errorf("the next call: %v", err)
		}
	})
}

func TestPullsForAnnouncementsWithWaitFlagBypassTheQueueAndTheRateLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, viewOf(t, "a1", "a2", "b1"), copies.Config{Rate: 1 << 10})
		bulk := &ringmodv1.AnnounceRequest{Holder: "a2"}
		for i := range 100 {
			data := make([]byte, 10<<10)
			r.peers.objects[modName(i)] = data
			bulk.Copies = append(bulk.Copies, copyOf(modName(i), string(data)))
		}
		if _, err := r.announce(t.Context(), bulk); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		start := time.Now()
		for _, name := range []string{modName(99), modName(1000)} { // one that is queued and one that is new
			r.peers.mu.Lock()
			r.peers.objects[name] = make([]byte, 10<<10)
			r.peers.mu.Unlock()
			urgent := &ringmodv1.AnnounceRequest{Holder: "a2", Wait: true, Copies: []*ringmodv1.Copy{copyOf(name, string(make([]byte, 10<<10)))}}
			resp, err := r.announce(t.Context(), urgent)
			if err != nil || resp.GetOutcomes()[0] != held {
				t.Errorf("%s: %v, %v, want OUTCOME_HELD", name, resp, err)
			}
		}
		if took := time.Since(start); took > time.Second {
			t.Errorf("took %v while 1 MiB waited for a rate of 1 KiB/s", took)
		}
		time.Sleep(time.Hour)
		if pulls := r.pullCount(); pulls != 101 {
			t.Errorf("%d pulls, want each object once: 101", pulls)
		}
	})
}

func TestSecureFallsBackToANodeThatIsNotAReplica(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name string
		set  func(o *fakePeers, replica string)
	}{
		{"the replica is down", func(o *fakePeers, replica string) { o.downOnly = replica }},
		{"the replica declines", func(o *fakePeers, replica string) {
			o.outcome = func(string) ringmodv1.Outcome {
				if o.lastPeer == replica {
					return declined
				}
				return held
			}
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			view := viewOf(t, "a1", "a2", "a3")
			name := modName(0)
			for i := 0; !slices.Contains(replicas(t, view, name), "a1"); i++ {
				name = modName(i)
			}
			r := newRig(t, view, copies.Config{})
			for _, id := range replicas(t, view, name) {
				if id != "a1" {
					test.set(r.peers, id)
				}
			}
			r.put(name)
			if err := r.Secure(t.Context(), target.MustParse(name)); err != nil {
				t.Errorf("%s: %v", test.name, err)
			}
		})
	}
}

func TestNonReplicaAcceptsOnlyAnnouncementsWithWaitFlag(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		view := viewOf(t, "a1", "a2", "a3", "b1")
		name := modName(0)
		for i := 0; slices.Contains(replicas(t, view, name), "a1"); i++ {
			name = modName(i)
		}
		r := newRig(t, view, copies.Config{})
		r.peers.objects[name] = []byte("data")
		for _, wait := range []bool{false, true} {
			req := &ringmodv1.AnnounceRequest{Holder: "a2", Wait: wait, Copies: []*ringmodv1.Copy{copyOf(name, "data")}}
			want := map[bool]ringmodv1.Outcome{false: declined, true: held}[wait]
			if resp, err := r.announce(t.Context(), req); err != nil || resp.GetOutcomes()[0] != want {
				t.Errorf("waiting %t: %v, %v, want %v", wait, resp, err, want)
			}
		}
	})
}
