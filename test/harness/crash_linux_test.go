package harness

import (
	"errors"
	"strings"
	"syscall"
	"testing"

	"github.com/ringmod/ringmod/test/internal/faketest"
	"github.com/ringmod/ringmod/test/internal/poll"
)

func TestCrashOrUnexpectedExitFailsTheTest(t *testing.T) {
	t.Parallel()
	// Each script stands in for a server. It runs before the ready line, or as the handler of a signal.
	const (
		panics    = `printf 'panic: boom\n\ngoroutine 7 [running]:\n' >&2; exit 2`
		recovers  = `printf '%s\n' '{"msg":"failed","stack":"goroutine 7 [running]:\nmain.f()"}' >&2`
		races     = `echo 'WARNING: DATA RACE' >&2`
		terminate = `trap 'exit 0' TERM`
	)
	ends := func(script string) string { return `f() { ` + script + `; }; trap f USR1` }
	await := func(signal syscall.Signal, then func(*Process)) func(*Process) {
		return func(p *Process) {
			_ = p.cmd.Process.Signal(signal)
			poll.Until(p.t, startTimeout, "the exit", func() error {
				if p.Running() {
					return errors.New("still running")
				}
				return nil
			})
			then(p)
		}
	}
	nothing, wait := func(*Process) {}, func(p *Process) { _ = p.Wait() }
	for name, tt := range map[string]struct {
		script string
		test   func(*Process)
		fails  bool
	}{
		"runs until the end":        {":", nothing, false},
		"is killed":                 {":", (*Process).Kill, false},
		"is stopped":                {terminate, (*Process).Stop, false},
		"is stopped twice":          {terminate, func(p *Process) { p.Stop(); p.Stop() }, false},
		"exits and is awaited":      {ends("exit 1"), await(syscall.SIGUSR1, wait), false},
		"exits with 0":              {ends("exit 0"), await(syscall.SIGUSR1, nothing), true},
		"exits before it is killed": {ends("exit 1"), await(syscall.SIGUSR1, (*Process).Kill), true},
		"exits before Stop":         {ends("exit 0"), await(syscall.SIGUSR1, (*Process).Stop), true},
		"is killed by the kernel":   {":", await(syscall.SIGKILL, nothing), true},
		"panics":                    {ends(panics), await(syscall.SIGUSR1, nothing), true},
		"panics and is awaited":     {ends(panics), await(syscall.SIGUSR1, wait), true},
		"recovers from a panic":     {recovers, nothing, true},
		"races and is killed":       {races, (*Process).Kill, true},
		"races and is stopped":      {terminate + ";" + races, (*Process).Stop, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			failures := faketest.Run(t, func(t testing.TB) {
				t.Helper()
				tt.test(launch(t, "n1", nil, nil, []string{"sh", "-c", tt.script + "; echo ready http=; while :; do sleep 0.02; done"}))
			})
			if (len(failures) > 0) != tt.fails || strings.Contains(strings.Join(failures, "\n"), poll.TimeoutMarker) {
				t.Errorf("failures %q, want failure %t and no timeout", failures, tt.fails)
			}
		})
	}
}

func TestPanicOfACommandIsNotAUsageError(t *testing.T) {
	t.Parallel()
	for script, fails := range map[string]bool{`echo 'unknown flag' >&2; exit 2`: false, `echo 'panic: boom' >&2; exit 2`: true} {
		failures := faketest.Run(t, func(t testing.TB) { t.Helper(); RunProgram(t, "sh", nil, "-c", script) })
		if (len(failures) > 0) != fails {
			t.Errorf("%s: failures %q, want failure %t", script, failures, fails)
		}
	}
}
