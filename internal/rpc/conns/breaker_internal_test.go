package conns

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// Each case lists outcomes in order: '.' is a success, 'x' a failure, '~' a flaw (a corrupt or
// invalid response) and 'p' a successful health check. want is the final state.
func TestBreakerOpensAtItsFailureThresholdsAndClosesOnSuccess(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name, outcomes string
		want           state
	}{
		{"four in a row", "xxxx", closed},
		{"five in a row", "xxxxx", open},
		{"four failures, a success, four failures", "xxxx.xxxx", closed},
		{"four failures around a flaw", "xx~xx", closed},
		{"five failures around a flaw", "xx~xxx", open},
		{"nineteen flaws", strings.Repeat("~", 19), closed},
		{"twenty flaws", strings.Repeat("~", 20), open},
		{"ten of nineteen", strings.Repeat("x.", 9) + "x", closed},
		{"ten of twenty", strings.Repeat("x.", 10) + "x", open},
		{"nine of twenty", "x." + strings.Repeat("x..", 12), closed},
		{"failures outside the window", strings.Repeat("x.", 9) + strings.Repeat(".", 20) + "x.x.x.", closed},
		{"successful probe", "xxxxxp", halfOpen},
		{"failure while half-open", "xxxxxpx", open},
		{"flaw while half-open", "xxxxxp~", halfOpen},
		{"success while half-open", "xxxxxp.", closed},
		{"four failures after recovery", "xxxxxp.xxxx", closed},
		{"five failures after recovery", "xxxxxp.xxxxx", open},
		{"probe while closed", "xxxxp", closed},
		{"success while open", "xxxxx.", closed},
	}
	for _, test := range tests {
		var b breaker
		for _, outcome := range test.outcomes {
			switch outcome {
			case '.':
				b.success(b.currentEpoch())
			case 'x', '~':
				b.failure(b.currentEpoch(), outcome == '~')
			case 'p':
				b.probeSucceeded()
			}
		}
		if got := b.currentState(); got != test.want {
			t.Errorf("%s: state %d after %q, want %d", test.name, got, test.outcomes, test.want)
		}
	}
}

func TestBreakerIgnoresCallsThatBeganBeforeAStateChange(t *testing.T) {
	t.Parallel()
	var b breaker
	before := b.currentEpoch()
	if !b.trip() || b.trip() {
		t.Error("trip must report true only the first time")
	}
	during := b.currentEpoch()
	if b.success(before) || !b.isOpen() {
		t.Error("a successful call that began earlier closed the breaker")
	}
	b.probeSucceeded()
	if b.failure(before, false) || b.failure(during, false) || b.isOpen() {
		t.Error("a failed call that began earlier opened the half-open breaker")
	}
}

func TestProbeDelayGrowsUntilACallSucceeds(t *testing.T) {
	t.Parallel()
	var b breaker
	for _, want := range []float64{1, 2, 4, 8, 10, 10} { // seconds
		if got := b.nextDelay().Seconds(); got < want/2 || got > want {
			t.Errorf("waits %v s, want %v to %v s", got, want/2, want)
		}
	}
	b.trip()
	b.probeSucceeded()
	if got := b.nextDelay(); got < maxProbeDelay/2 {
		t.Errorf("half-open: waits %v, want at least %v", got, maxProbeDelay/2)
	}
	b.success(b.currentEpoch())
	if got := b.nextDelay(); got > minProbeDelay {
		t.Errorf("after a success: waits %v, want at most %v", got, minProbeDelay)
	}
}

func TestMeanLatencyDecaysWhileIdleButP95AndMinimumDoNot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var l latency
		check := func(what string, mean, p95, minimum time.Duration) {
			t.Helper()
			if m, p, s := l.summary(); m != mean || p != p95 || s != minimum {
				t.Errorf("%s: mean %v, p95 %v, minimum %v, want %v, %v, %v", what, m, p, s, mean, p95, minimum)
			}
		}
		check("no samples", 0, 0, 0)
		l.add(800)
		check("one sample", 800, 800, 800)
		l.add(1600)
		check("two samples", 900, 1600, 800)
		time.Sleep(halfLife - time.Nanosecond)
		check("just before the half-life", 900, 1600, 800)
		time.Sleep(time.Nanosecond)
		check("after the half-life", 450, 1600, 800)
		time.Sleep(1000 * time.Hour)
		check("after a long idle period", 1, 1600, 800)
		for i := range samples {
			l.add(time.Duration(100 - i))
		}
		if _, p95, minimum := l.summary(); p95 != 97 || minimum != 37 {
			t.Errorf("samples 37 to 100: p95 %v, minimum %v, want 97 and 37", p95, minimum)
		}
		l.add(0)
		if _, _, minimum := l.summary(); minimum != 1 {
			t.Errorf("minimum %v, want 1, because 0 means unknown", minimum)
		}
	})
}
