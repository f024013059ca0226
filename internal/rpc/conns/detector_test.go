package conns_test

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// One of the pending calls has already received part of its body.
func TestAllPendingCallsFailWhenThePeerFreezes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, n, _ := startPeer(t, serveData())
		n.setHandler(func(req *ringmodv1.GetRequest, stream getStream) error {
			_ = play(nil, headerOf(nil), chunk(0, 1000))(req, stream)
			return stuck(req, stream)
		})
		half, err := s.Get(t.Context(), "n1", request(t), wire.Options{})
		if err != nil {
			t.Fatal(err)
		}
		defer half.Body.Close()
		n.setHandler(stuck)
		ends := make(chan error)
		go func() { _, err := io.Copy(io.Discard, half.Body); ends <- err }()
		for range 10 {
			go func() { _, err := s.Get(t.Context(), "n1", fillRequest(t), wire.Options{}); ends <- err }()
		}
		time.Sleep(2 * time.Second)
		n.freeze()
		start := time.Now()
		for range 11 {
			if err := <-ends; !errors.Is(err, wire.ErrSilent) {
				t.Errorf("got %v, want ErrSilent", err)
			}
		}
		if took := time.Since(start); took > detectionTime+100*time.Millisecond {
			t.Errorf("after %v, want %v at most", took, detectionTime+100*time.Millisecond)
		}
		n.thaw()
		synctest.Wait()
		if !s.Usable("n1") {
			t.Error("not usable immediately after resuming")
		}
	})
}

// A caller that uses a peer already known to be frozen has no alternative, so the call is not cut
// short.
func TestNewCallWaitsForAPeerKnownToBeFrozen(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, n, _ := startPeer(t, serveData())
		n.freeze()
		_, _ = fetch(t.Context(), t, s, "n1")
		time.Sleep(time.Second)
		time.AfterFunc(2*time.Second, n.thaw)
		if _, err := fetch(t.Context(), t, s, "n1"); err != nil {
			t.Errorf("call made 2 s before the peer resumed: %v", err)
		}
	})
}

func TestSlowPeerIsProbedButStaysUsable(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		region string
		rtt    time.Duration
		stall  time.Duration // duration of a single freeze
	}{
		"slow handler":             {"eu", 0, 0},
		"garbage collection pause": {"eu", 0, 250 * time.Millisecond},
		"far away":                 {"us", 300 * time.Millisecond, 600 * time.Millisecond},
		"far away, unknown RTT":    {"us", 0, 600 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var w network
				n := w.start(t, "n1:1", func(req *ringmodv1.GetRequest, stream getStream) error {
					time.Sleep(2500 * time.Millisecond)
					return serveData()(req, stream)
				})
				m := entry("n1")
				m.Region = test.region
				s := start(t, conns.Config{Region: "eu", View: newView(m), Dial: w.dial, RTT: func(string) time.Duration { return test.rtt }})
				if test.stall > 0 {
					time.AfterFunc(500*time.Millisecond, n.freeze)
					time.AfterFunc(500*time.Millisecond+test.stall, n.thaw)
				}
				if _, err := s.Get(t.Context(), "n1", fillRequest(t), wire.Options{}); err != nil {
					t.Error(err)
				}
				if !s.Usable("n1") || n.checks.Load() == 0 || n.checks.Load() > 15 {
					t.Errorf("usable %v after %d checks, want 1 to 15", s.Usable("n1"), n.checks.Load())
				}
			})
		})
	}
}
