package conns_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestFrozenPeerIsUnusableUntilItResumes(t *testing.T) {
	t.Parallel()
	for _, limit := range []time.Duration{20 * time.Millisecond, time.Hour} { // the callers' timeout
		synctest.Test(t, func(t *testing.T) {
			s, n, _ := startPeer(t, serveData())
			_, _ = fetch(t.Context(), t, s, "n1")
			n.freeze()
			start := time.Now()
			for s.Usable("n1") && time.Since(start) < time.Minute {
				ctx, cancel := context.WithTimeout(t.Context(), limit)
				go func() {
					defer cancel()
					_, _ = fetch(ctx, t, s, "n1")
				}()
				time.Sleep(50 * time.Millisecond)
			}
			if took := time.Since(start); took > 5*time.Second {
				t.Errorf("timeout %v: unusable after %v, want 5s at most", limit, took)
			}
			time.Sleep(30 * time.Second)
			if s.Usable("n1") {
				t.Error("usable while it is frozen")
			}
			n.thaw()
			start = time.Now()
			for !s.Usable("n1") {
				time.Sleep(10 * time.Millisecond)
			}
			if took := time.Since(start); took > 5*time.Second {
				t.Errorf("timeout %v: usable again after %v, want 5s at most", limit, took)
			}
			if _, err := fetch(t.Context(), t, s, "n1"); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestCallerDeadlinesDoNotOpenTheBreaker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, n, _ := startPeer(t, stuck)
		for i := range 200 {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			if i%2 == 0 { // stall in the middle of the body
				n.setHandler(func(req *ringmodv1.GetRequest, stream getStream) error {
					_ = play(nil, headerOf(nil), chunk(0, 1000))(req, stream)
					return stuck(req, stream)
				})
			}
			if _, err := fetch(ctx, t, s, "n1"); !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("got %v, want the caller's own deadline", err)
			}
			cancel()
			n.setHandler(stuck)
			if !s.Usable("n1") || s.Stats("n1").InFlight != 0 {
				t.Fatalf("after %d: usable %v, %d in flight", i, s.Usable("n1"), s.Stats("n1").InFlight)
			}
		}
	})
}

// A call that its caller cancels triggers a health check of the peer. The checks are limited to a
// few per second, and are skipped if another call has succeeded in the meantime.
func TestAbandonedCallsTriggerRateLimitedHealthChecks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, n, _ := startPeer(t, stuck)
		giveUp := func() {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
			defer cancel()
			_, _ = fetch(ctx, t, s, "n1")
		}
		for range 1000 {
			giveUp()
		}
		if got := n.checks.Load(); got < 9 || got > 50 {
			t.Errorf("%d checks in 10 s of abandoned calls, want 9 to 50", got)
		}
		time.Sleep(time.Minute)
		checks := n.checks.Load()
		giveUp()
		n.setHandler(serveData())
		if _, err := fetch(t.Context(), t, s, "n1"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if got := n.checks.Load(); got != checks {
			t.Errorf("%d checks after a successful call, want 0", got-checks)
		}
	})
}

func TestHangingPeerThatFailsHealthChecksBecomesUnusable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, n, _ := startPeer(t, stuck)
		n.health.SetServingStatus("", healthpb.HealthCheckResponse_NOT_SERVING)
		for range 100 {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			_, _ = fetch(ctx, t, s, "n1")
			cancel()
		}
		if s.Usable("n1") {
			t.Error("usable after 10 s")
		}
	})
}

// A timeout before the first message counts as a failure of the peer only if Options.First is at
// least 1 s on an established connection, or at least wire.Silence on a new one.
func TestShortFirstMessageTimeoutIsNotAPeerFailure(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		limit   time.Duration
		connect bool // reconnect for each call
		want    bool // whether the peer is usable afterwards
	}{
		{500 * time.Millisecond, false, true},
		{time.Second, false, false},
		{500 * time.Millisecond, true, true},
		{1100 * time.Millisecond, true, true},
		{wire.Silence, true, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, n, _ := startPeer(t, serveData())
			_, _ = fetch(t.Context(), t, s, "n1")
			n.setHandler(stuck)
			for range 5 {
				if test.connect {
					n.hangUp()
					synctest.Wait()
				}
				if _, err := s.Get(t.Context(), "n1", request(t), wire.Options{First: test.limit}); !errors.Is(err, wire.ErrSilent) {
					t.Errorf("got %v, want ErrSilent", err)
				}
			}
			if got := s.Usable("n1"); got != test.want {
				t.Errorf("limit %v, connecting %v: usable %v, want %v", test.limit, test.connect, got, test.want)
			}
		})
	}
}

func TestOneCallToAFrozenPeerOpensTheBreaker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, n, _ := startPeer(t, serveData())
		_, _ = fetch(t.Context(), t, s, "n1")
		n.freeze()
		start := time.Now()
		if _, err := s.Get(t.Context(), "n1", fillRequest(t), wire.Options{}); !errors.Is(err, wire.ErrSilent) {
			t.Errorf("got %v, want ErrSilent", err)
		}
		if took := time.Since(start); took > detectionTime {
			t.Errorf("took %v, want %v at most", took, detectionTime)
		}
		if s.Usable("n1") {
			t.Error("usable although both the call and the health check timed out")
		}
		n.thaw()
	})
}

func fillRequest(t *testing.T) cacheapi.Request {
	t.Helper()
	req := request(t)
	req.Mode = cacheapi.AllowFill
	return req
}

func TestOneTimeoutAtAHealthyPeerDoesNotOpenTheBreaker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, n, _ := startPeer(t, serveData())
		_, _ = fetch(t.Context(), t, s, "n1")
		n.setHandler(stuck)
		if _, err := s.Get(t.Context(), "n1", fillRequest(t), wire.Options{}); !errors.Is(err, wire.ErrSilent) {
			t.Errorf("got %v, want ErrSilent", err)
		}
		if !s.Usable("n1") {
			t.Error("not usable after one timeout")
		}
	})
}

// detectionTime is the time needed to detect a frozen peer that was not recently probed.
const detectionTime = 450 * time.Millisecond

func TestHealthCheckFailsQuicklyForUnknownAndFrozenPeers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, n, _ := startPeer(t, serveData())
		check := func(id string, want bool, within time.Duration) {
			t.Helper()
			start := time.Now()
			if got := s.Answers(t.Context(), id); got != want || time.Since(start) != within {
				t.Errorf("%s: %t after %v, want %t after %v", id, got, time.Since(start), want, within)
			}
		}
		check("n1", true, 0)
		check("unknown", false, 0)
		n.freeze()
		check("n1", false, detectionTime)
		n.thaw()
	})
}
