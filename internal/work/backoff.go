package work

import (
	"math/rand/v2"
	"time"
)

// Backoff computes exponentially growing retry delays.
type Backoff struct{ Min, Max time.Duration }

// Delay returns how long to wait before a retry, given the number of failures before the latest
// one. The result is random, between half of Ceiling(earlier) and all of it.
func (b Backoff) Delay(earlier int) time.Duration {
	delay := b.Ceiling(earlier)
	return delay - rand.N(delay/2+1)
}

// Ceiling is Delay without jitter: Min doubled once for each earlier failure, at most Max.
func (b Backoff) Ceiling(earlier int) time.Duration {
	delay := b.Min
	for ; earlier > 0 && delay < b.Max; earlier-- {
		delay *= 2
	}
	return min(delay, b.Max)
}
