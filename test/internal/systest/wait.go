package systest

import (
	"errors"
	"testing"
	"time"
)

// Timeout is the default deadline for a condition to become true. It serves to detect hangs, not to
// check performance.
const Timeout = 30 * time.Second

// Eventually polls cond until it is true, and fails the test after [Timeout].
func Eventually(t testing.TB, what string, cond func() bool) {
	t.Helper()
	EventuallyWithin(t, Timeout, what, cond)
}

// EventuallyWithin is [Eventually] with a different limit.
func EventuallyWithin(t testing.TB, limit time.Duration, what string, cond func() bool) {
	t.Helper()
	Within(t, limit, what, func() error {
		if !cond() {
			return errors.New("condition is false")
		}
		return nil
	})
}

// Within polls check until it returns nil, and returns the elapsed time. It fails the test after limit.
// The interval grows with the elapsed time, so that long waits use little CPU.
func Within(t testing.TB, limit time.Duration, what string, check func() error) time.Duration {
	t.Helper()
	for start := time.Now(); ; {
		err := check()
		elapsed := time.Since(start)
		if err == nil {
			return elapsed
		}
		if elapsed > limit {
			t.Fatalf("timed out after %v waiting for: %s: %v", limit, what, err)
		}
		time.Sleep(min(5*time.Millisecond+elapsed/20, 200*time.Millisecond))
	}
}
