package conns

import (
	"math/bits"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

const (
	maxConsecutive = 5  // consecutive failures that open the breaker
	window         = 20 // number of recent outcomes considered
	windowLimit    = 10 // the breaker opens if this many calls in a full window failed or had a corrupt or invalid response

	minProbeDelay = time.Second
	maxProbeDelay = 10 * time.Second
)

type state uint8

const (
	closed   state = iota // the peer is healthy or has not been used
	halfOpen              // a health check has succeeded since the breaker opened, but no Get call has succeeded yet
	open                  // the peer is failing
)

// breaker is the circuit breaker of one peer. The zero value is closed.
type breaker struct {
	mu          sync.Mutex
	state       state
	epoch       uint64 // incremented by reset; outcomes of calls from earlier epochs are ignored
	consecutive int    // failures since the last success, excluding flaws (corrupt or invalid responses)
	history     uint32 // recent outcomes, newest in bit 0; a set bit is an unsuccessful call
	recorded    int    // number of valid bits in history
	attempts    int    // calls to nextDelay since the last success
}

// currentEpoch returns the epoch that a new call must later pass to b.success or b.failure.
func (b *breaker) currentEpoch() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.epoch
}

func (b *breaker) isOpen() bool { return b.currentState() == open }

func (b *breaker) currentState() state {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.state
}

// success records a successful call and reports whether it closed an open breaker.
func (b *breaker) success(epoch uint64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if epoch != b.epoch {
		return false
	}
	b.consecutive, b.attempts = 0, 0
	b.record(0)
	was := b.state
	b.state = closed
	if was == open {
		b.reset(closed)
	}
	return was == open
}

// failure records a failed call and reports whether that opened the breaker. If flaw is set, the
// response was corrupt or invalid, which counts only toward windowLimit.
func (b *breaker) failure(epoch uint64, flaw bool) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if epoch != b.epoch || b.state == open {
		return false
	}
	b.record(1)
	if !flaw {
		b.consecutive++
	}
	half := b.recorded == window && bits.OnesCount32(b.history) >= windowLimit
	failedTrial := b.state == halfOpen && !flaw
	if b.consecutive >= maxConsecutive || half || failedTrial {
		b.reset(open)
	}
	return b.state == open
}

// trip opens the breaker unconditionally. It reports false if it was already open.
func (b *breaker) trip() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.state == open {
		return false
	}
	b.reset(open)
	return true
}

func (b *breaker) probeSucceeded() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.state != open {
		return false
	}
	b.reset(halfOpen)
	return true
}

// nextDelay returns the delay before the next health check. The delay grows until a call succeeds.
func (b *breaker) nextDelay() time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.attempts++
	return work.Backoff{Min: minProbeDelay, Max: maxProbeDelay}.Delay(b.attempts - 1)
}

// reset enters state s with a new epoch and an empty history. b.mu must be held.
func (b *breaker) reset(s state) {
	b.state = s
	b.epoch++
	b.consecutive, b.history, b.recorded = 0, 0, 0
}

// record appends an outcome to the history. b.mu must be held.
func (b *breaker) record(bad uint32) {
	b.history = (b.history<<1 | bad) & (1<<window - 1)
	b.recorded = min(b.recorded+1, window)
}
