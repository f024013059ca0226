package conns_test

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/rpc/wire"
)

func TestBreakerOpensOnPeerFailuresButNotOnOverloadOrCacheErrors(t *testing.T) {
	t.Parallel()
	gone := status.Error(codes.Unavailable, "gone")
	tests := []struct {
		name string
		get  getFunc
		want int // calls until the breaker opens; 0 if it never does
	}{
		{"unavailable", play(gone), 5},
		{"internal without detail", play(status.Error(codes.Internal, "?")), 5},
		{"in mid-body", play(gone, headerOf(nil), chunk(0, 1000)), 5},
		{"unresponsive", stuck, 5},
		{"corrupt copies", play(status.Error(codes.DataLoss, "bad")), 20},
		{"invalid responses", play(nil), 20},
		{"overload without detail", play(status.Error(codes.ResourceExhausted, "")), 0},
		{"overload in mid-body", play(status.Error(codes.ResourceExhausted, ""), headerOf(nil), chunk(0, 1000)), 0},
		{"busy", play(wire.Status(&cacheapi.Error{Reason: cacheapi.Busy})), 0},
		{"upstream broken", play(wire.Status(&cacheapi.Error{Reason: cacheapi.Broken})), 0},
		{"internal with detail", play(wire.Status(&cacheapi.Error{Reason: cacheapi.Internal})), 0},
		{"not cached", play(wire.Status(&cacheapi.Error{Reason: cacheapi.NotCached})), 0},
		{"success", serveData(), 0},
		{"inline", inline(), 0},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s, _, _ := startPeer(t, test.get)
				for i := 1; i <= 100; i++ {
					_, _ = fetch(t.Context(), t, s, "n1")
					if !s.Usable("n1") {
						if i != test.want {
							t.Errorf("not usable after %d calls, want %d", i, test.want)
						}
						break
					}
				}
				if got := s.Usable("n1"); got != (test.want == 0) {
					t.Errorf("usable: %v", got)
				}
				if got := s.Stats("n1").InFlight; got != 0 {
					t.Errorf("%d in flight, want 0", got)
				}
			})
		})
	}
}

// Every second call fails, so the limit on consecutive failures is never reached.
func TestBreakerOpensWhenHalfOfTheCallsFail(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, n, _ := startPeer(t, serveData())
		for i := range 20 {
			if !s.Usable("n1") {
				t.Fatalf("not usable after %d calls", i)
			}
			n.setHandler(serveData())
			if i%2 == 1 {
				n.setHandler(play(status.Error(codes.Unavailable, "")))
			}
			_, _ = fetch(t.Context(), t, s, "n1")
		}
		if s.Usable("n1") {
			t.Error("usable though 10 of 20 calls failed")
		}
	})
}

// openBreaker makes failing calls to n1 until its breaker opens.
func openBreaker(t *testing.T, s *conns.Set, n *node) {
	t.Helper()
	n.setHandler(play(status.Error(codes.Unavailable, "")))
	for s.Usable("n1") {
		_, _ = fetch(t.Context(), t, s, "n1")
	}
}

func TestBreakerBacksOffAfterAFailedRecoveryAndResetsOnSuccess(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, n, _ := startPeer(t, serveData())
		openBreaker(t, s, n)
		time.Sleep(490 * time.Millisecond)
		if s.Usable("n1") {
			t.Error("usable before the first probe")
		}
		time.Sleep(610 * time.Millisecond)
		if !s.Usable("n1") {
			t.Fatal("not usable although it passes health checks")
		}
		_, _ = fetch(t.Context(), t, s, "n1")
		if s.Usable("n1") {
			t.Fatal("usable although a call failed while half-open")
		}
		time.Sleep(990 * time.Millisecond)
		if s.Usable("n1") {
			t.Error("usable before the second backoff has elapsed")
		}
		time.Sleep(1110 * time.Millisecond)
		n.setHandler(serveData())
		if _, err := fetch(t.Context(), t, s, "n1"); err != nil {
			t.Fatal(err)
		}
		openBreaker(t, s, n) // the success above has reset the backoff
		time.Sleep(1100 * time.Millisecond)
		if !s.Usable("n1") {
			t.Error("not usable after the initial backoff")
		}
	})
}

func TestBreakerStaysOpenWhileHealthChecksFail(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, n, _ := startPeer(t, serveData())
		n.health.SetServingStatus("", healthpb.HealthCheckResponse_NOT_SERVING)
		openBreaker(t, s, n)
		for range 600 {
			time.Sleep(time.Second)
			if s.Usable("n1") {
				t.Fatal("usable although it reports NOT_SERVING")
			}
		}
		n.health.SetServingStatus("", healthpb.HealthCheckResponse_SERVING)
		time.Sleep(10 * time.Second)
		if !s.Usable("n1") {
			t.Error("not usable 10 s after it reported SERVING")
		}
	})
}

// Callers with no other choice use a peer even if its breaker is open.
func TestSuccessfulCallClosesAnOpenBreaker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, n, _ := startPeer(t, serveData())
		openBreaker(t, s, n)
		n.setHandler(serveData())
		if _, err := fetch(t.Context(), t, s, "n1"); err != nil || !s.Usable("n1") {
			t.Errorf("usable: %v, %v", s.Usable("n1"), err)
		}
	})
}

func TestOverloadCountsAsNeitherFailureNorSuccess(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, n, _ := startPeer(t, serveData())
		gone, overloaded := play(status.Error(codes.Unavailable, "")), play(status.Error(codes.ResourceExhausted, ""))
		for _, handler := range []getFunc{gone, gone, overloaded, gone, gone, overloaded} {
			n.setHandler(handler)
			_, _ = fetch(t.Context(), t, s, "n1")
		}
		if !s.Usable("n1") {
			t.Error("not usable after four failures")
		}
		n.setHandler(gone)
		_, _ = fetch(t.Context(), t, s, "n1")
		if s.Usable("n1") {
			t.Error("usable after five failures with overload among them")
		}
		n.setHandler(overloaded)
		_, _ = fetch(t.Context(), t, s, "n1")
		if s.Usable("n1") {
			t.Error("overload has closed the breaker")
		}
	})
}

func TestMidBodyErrorCountsAsAFailureInReadAndWriteTo(t *testing.T) {
	t.Parallel()
	reads := map[string]func(io.Reader) error{
		"Read":    func(r io.Reader) error { _, err := io.ReadAll(r); return err },
		"WriteTo": func(r io.Reader) error { _, err := io.Copy(io.Discard, r); return err },
	}
	for name, read := range reads {
		synctest.Test(t, func(t *testing.T) {
			s, _, _ := startPeer(t, play(status.Error(codes.Unavailable, ""), headerOf(nil), chunk(0, 1000)))
			for range 5 {
				obj, err := s.Get(t.Context(), "n1", request(t), wire.Options{})
				if err != nil {
					t.Fatal(err)
				}
				if err := read(obj.Body); err == nil {
					t.Errorf("%s: no error", name)
				}
				if got := s.Stats("n1").InFlight; got != 0 {
					t.Errorf("%s: %d in flight after the body ended, want 0", name, got)
				}
				obj.Body.Close()
			}
			if s.Usable("n1") {
				t.Errorf("%s: usable after five broken bodies", name)
			}
		})
	}
}

func TestPartlyReadResponseDoesNotCloseTheBreaker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, n, _ := startPeer(t, serveData())
		openBreaker(t, s, n)
		n.setHandler(serveData())
		obj, err := s.Get(t.Context(), "n1", request(t), wire.Options{})
		if err != nil {
			t.Fatal(err)
		}
		r, w := io.Pipe()
		r.Close()
		if _, err := io.Copy(w, obj.Body); !errors.Is(err, io.ErrClosedPipe) {
			t.Errorf("got %v, want the writer's error", err)
		}
		obj.Body.Close()
		if s.Usable("n1") {
			t.Error("an incompletely read response closed the breaker")
		}
	})
}

func TestPeerWithoutAHealthServicePassesHealthChecks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := network{noHealthService: true}
		n := w.start(t, "n1:1", serveData())
		s := start(t, conns.Config{View: newView(entry("n1")), Dial: w.dial})
		openBreaker(t, s, n)
		time.Sleep(1100 * time.Millisecond)
		if !s.Usable("n1") {
			t.Error("not usable")
		}
	})
}

func TestPeerIsUsableSoonAfterShortAndLongOutages(t *testing.T) {
	t.Parallel()
	for _, outage := range []time.Duration{5 * time.Second, 61 * time.Second, 10 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			var w network
			n := w.start(t, "n1:1", serveData())
			s := start(t, conns.Config{View: newView(entry("n1")), Dial: w.dial})
			_, _ = fetch(t.Context(), t, s, "n1")
			w.refuse(true)
			n.hangUp()
			for range 5 {
				_, _ = fetch(t.Context(), t, s, "n1")
			}
			if s.Usable("n1") {
				t.Error("usable although it refuses connections")
			}
			time.Sleep(outage)
			w.refuse(false)
			back := time.Now()
			for !s.Usable("n1") {
				time.Sleep(10 * time.Millisecond)
			}
			if took := time.Since(back); took > 4*time.Second {
				t.Errorf("down for %v: usable after %v, want 4s at most", outage, took)
			}
		})
	}
}
