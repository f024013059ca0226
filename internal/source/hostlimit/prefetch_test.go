package hostlimit

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/source/outcomes"
)

// A prefetch is rejected even if the throttling is so short that a client request would wait.
func TestPrefetchIsRejectedWhileAHostIsThrottledOrDown(t *testing.T) {
	t.Parallel()
	for name, setup := range map[string]func(*Host){
		"throttled": func(h *Host) { h.Refused(time.Second, true, "429") },
		"down": func(h *Host) {
			for range outcomes.FailureThreshold {
				h.Unreachable(time.Now(), &cacheapi.Error{Reason: cacheapi.Broken, Text: "refused"})
				time.Sleep(time.Millisecond)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := New(Config{}).Host("a", Proxy)
				setup(h)
				prefetch := cacheapi.Options{Purpose: purpose.Prefetch, Demand: t.Context()}
				if _, err := h.Enter(t.Context(), false, soon(), prefetch); cacheapi.ReasonOf(err) != cacheapi.Busy {
					t.Errorf("Enter returned %v, want %v", err, cacheapi.Busy)
				}
				if err := h.Turn(t.Context(), soon(), prefetch); cacheapi.ReasonOf(err) != cacheapi.Busy {
					t.Errorf("Turn returned %v, want %v", err, cacheapi.Busy)
				}
			})
		})
	}
}

// Prefetches may use only half of the rate limiter's burst. A waiting prefetch may use the other
// half as soon as a client needs its result.
func TestPrefetchLeavesHalfOfTheBurstForClients(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{Rate: 100}).Host("a", Proxy)
		wanted, promote := context.WithCancel(t.Context())
		prefetch := cacheapi.Options{Purpose: purpose.Prefetch, Demand: wanted}
		start := time.Now()
		for range 50 {
			if err := h.Turn(t.Context(), soon(), prefetch); err != nil {
				t.Fatal(err)
			}
		}
		if time.Since(start) != 0 {
			t.Errorf("half of a second's requests took %v", time.Since(start))
		}
		promoted := make(chan time.Duration)
		go func() {
			_ = h.Turn(t.Context(), soon(), prefetch)
			promoted <- time.Since(start)
		}()
		synctest.Wait()
		for range 49 {
			_ = h.Turn(t.Context(), soon(), cacheapi.Options{})
		}
		promote()
		if took := <-promoted; took != 0 {
			t.Errorf("a client waited %v for a promoted prefetch", took)
		}
	})
}
