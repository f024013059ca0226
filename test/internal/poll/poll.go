// Package poll waits for conditions in tests of real processes, and separates a timeout from a wrong result.
//
// A condition that is false at its deadline may be late because the machine is busy. It may also stay false
// because data was lost or a status is wrong. [Until] therefore keeps polling after the deadline. The test fails
// in both cases, but only a condition that became true is marked as a timeout, which .ci/again may retry.
package poll

import (
	"errors"
	"testing"
	"time"
)

// TimeoutMarker begins the message of a test whose first failure is a condition that became true too late.
const TimeoutMarker = "[timeout]"

// Permanent marks err as a wrong result that a later attempt cannot correct, such as wrong bytes.
func Permanent(err error) error { return permanentError{err} }

type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

// Until calls check until it returns nil, and returns the elapsed time. It fails the test if check returns a
// [Permanent] error, or any error after limit. The interval grows with the elapsed time, so that long waits use
// little CPU.
func Until(t testing.TB, limit time.Duration, what string, check func() error) time.Duration {
	t.Helper()
	var overdue error // the first error after limit
	for start := time.Now(); ; {
		err := check()
		elapsed := time.Since(start)
		_, permanent := errors.AsType[permanentError](err)
		switch {
		case err == nil && overdue == nil:
			return elapsed
		case err == nil && !t.Failed():
			t.Fatalf("%s waited %v for %s, but the limit is %v: %v", TimeoutMarker, elapsed.Round(time.Millisecond), what, limit, overdue)
		case err == nil:
			t.Fatalf("waited more than %v for %s: %v", limit, what, overdue)
		case permanent, elapsed > 2*limit, elapsed > limit && t.Failed():
			t.Fatalf("waited %v for %s: %v", elapsed.Round(time.Millisecond), what, err)
		case elapsed > limit && overdue == nil:
			overdue = err
		}
		time.Sleep(min(5*time.Millisecond+elapsed/20, 200*time.Millisecond))
	}
}
