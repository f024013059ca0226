package conns

import (
	"math/bits"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

// When a breaker opens, and when the peer is asked how it is.
const (
	maxConsecutive = 5  // failures in a row
	window         = 20 // outcomes that are looked at
	windowLimit    = 10 // failures among them

	minProbeDelay = time.Second
	maxProbeDelay = 10 * time.Second
)

type state uint8

const (
	closed   state = iota // all is well, or nothing is known
	halfOpen              // it has answered a probe, and no call yet
	open                  // it does not answer
)

// breaker judges a peer by the outcomes of calls. The zero breaker is closed.
type breaker struct {
	mu          sync.Mutex
	state       state
	epoch       uint64 // counts changes; what began in another one has no say
	consecutive int    // failures since the last success
	history     uint32 // the last outcomes, the newest in bit 0; 1 = failure or flaw
	recorded    int    // how many of bad are outcomes
	attempts    int    // calls of wait since the last success
}

// now returns the epoch for a call that begins.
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

// success notes a good outcome and reports whether it closed an open breaker.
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

// failure notes a bad outcome and reports whether it opened the breaker.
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
	if b.consecutive >= maxConsecutive || half || (b.state == halfOpen && !flaw) {
		b.reset(open)
	}
	return b.state == open
}

// trip opens the breaker whatever the outcomes, and reports whether it was not.
func (b *breaker) trip() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.state == open {
		return false
	}
	b.reset(open)
	return true
}

// answered puts an open breaker on trial, and reports whether it was open.
func (b *breaker) probeSucceeded() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.state != open {
		return false
	}
	b.reset(halfOpen)
	return true
}

// wait returns how long to wait before the peer is asked again, longer each time
// until a call succeeds.
func (b *breaker) nextDelay() time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.attempts++
	return work.Backoff{Min: minProbeDelay, Max: maxProbeDelay}.Delay(b.attempts - 1)
}

// begin starts anew in another state. b.mu is held.
func (b *breaker) reset(s state) {
	b.state = s
	b.epoch++
	b.consecutive, b.history, b.recorded = 0, 0, 0
}

// note adds an outcome. b.mu is held.
func (b *breaker) record(bad uint32) {
	b.history = (b.history<<1 | bad) & (1<<window - 1)
	b.recorded = min(b.recorded+1, window)
}
