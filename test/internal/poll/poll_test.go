package poll_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/test/internal/faketest"
	"github.com/ringmod/ringmod/test/internal/poll"
)

func TestOnlyALateConditionIsATimeout(t *testing.T) {
	t.Parallel()
	const limit = time.Minute
	pending, wrong := errors.New("not yet"), fmt.Errorf("g1: %w", poll.Permanent(errors.New("wrong bytes")))
	for name, tt := range map[string]struct {
		trueAfter      time.Duration
		until          error
		failsAfter     time.Duration // something else fails the test; 0 is never
		fails, timeout bool
	}{
		"in time":                   {trueAfter: limit / 2, until: pending},
		"late":                      {trueAfter: limit * 3 / 2, until: pending, fails: true, timeout: true},
		"never":                     {trueAfter: time.Hour, until: pending, fails: true},
		"wrong, then right in time": {trueAfter: limit / 2, until: wrong, fails: true},
		"late after a failure":      {trueAfter: limit * 3 / 2, until: pending, failsAfter: time.Second, fails: true},
		"late during a failure":     {trueAfter: limit * 3 / 2, until: pending, failsAfter: limit * 3 / 2, fails: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				start, returned := time.Now(), false
				failures := faketest.Run(t, func(t testing.TB) {
					t.Helper()
					poll.Until(t, limit, "the condition", func() error {
						if tt.failsAfter > 0 && time.Since(start) >= tt.failsAfter {
							t.Errorf("wrong status")
						}
						if time.Since(start) < tt.trueAfter {
							return tt.until
						}
						return nil
					})
					returned = true
				})
				if returned == tt.fails || (len(failures) > 0) != tt.fails {
					t.Fatalf("returned: %t, failures: %q; want failure: %t", returned, failures, tt.fails)
				}
				if marked := strings.Contains(strings.Join(failures, "\n"), poll.TimeoutMarker); marked != tt.timeout {
					t.Errorf("marked as a timeout: %t, want %t: %q", marked, tt.timeout, failures)
				}
			})
		})
	}
}
