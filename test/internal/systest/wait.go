package systest

import (
	"errors"
	"testing"
	"time"

	"github.com/ringmod/ringmod/test/internal/poll"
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
// See [poll.Until].
func Within(t testing.TB, limit time.Duration, what string, check func() error) time.Duration {
	t.Helper()
	return poll.Until(t, limit, what, check)
}
