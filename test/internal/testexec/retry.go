package main

import (
	"errors"
	"os/exec"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/testing/crash"
	"github.com/ringmod/ringmod/test/internal/poll"
)

// maxRetries is the largest number of timeouts in a package that a busy machine can explain.
const maxRetries = 5

// timedOut returns the top-level tests to retry. It returns nil unless every failure of the run is a timeout.
func (r *run) timedOut() (names []string) {
	if exit, ok := errors.AsType[*exec.ExitError](r.exit); !ok || exit.ExitCode() != 1 || crashed(r.output) {
		return nil
	}
	for _, t := range r.tests {
		if t.result == "" || t.result == "fail" && !r.onlyTimedOut(t) {
			return nil
		}
		if t.result == "fail" && !strings.Contains(t.name, "/") {
			names = append(names, t.name)
		}
	}
	if len(names) > maxRetries {
		return nil
	}
	return names
}

// onlyTimedOut reports whether a failed test has no failure of its own besides a timeout. The output does not
// distinguish Log from Error. The marker states that the test had not failed before, so no message may follow it.
// A test that failed through its subtests may have no message at all.
func (r *run) onlyTimedOut(t *test) bool {
	if last := t.lastMessage(); last != "" {
		return strings.HasPrefix(last, poll.TimeoutMarker)
	}
	return slices.ContainsFunc(r.tests, func(sub *test) bool { return sub.result == "fail" && strings.HasPrefix(sub.name, t.name+"/") })
}

func crashed(output string) bool { return crash.Find(output) != "" }
