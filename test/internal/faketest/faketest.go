// Package faketest runs a function that is expected to fail a test, for the tests of test helpers.
package faketest

import (
	"fmt"
	"io"
	"runtime"
	"slices"
	"sync"
	"testing"
)

// Run calls test and then its cleanup functions, and returns the messages with which they failed.
func Run(t *testing.T, test func(testing.TB)) (failures []string) {
	t.Helper()
	fake := &fakeT{TB: t}
	call(func() { test(fake) })
	for _, cleanup := range slices.Backward(fake.cleanups) {
		call(cleanup)
	}
	return fake.failures
}

// call runs f on its own goroutine, which Fatalf may end.
func call(f func()) {
	var running sync.WaitGroup
	running.Go(f)
	running.Wait()
}

type fakeT struct {
	testing.TB

	mu       sync.Mutex
	failures []string
	cleanups []func()
}

func (t *fakeT) Cleanup(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cleanups = append(t.cleanups, f)
}

func (t *fakeT) Errorf(format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.failures = append(t.failures, fmt.Sprintf(format, args...))
}

func (t *fakeT) Fatalf(format string, args ...any) {
	t.Errorf(format, args...)
	runtime.Goexit()
}

func (t *fakeT) Failed() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.failures) > 0
}

func (*fakeT) Output() io.Writer { return io.Discard }
