package work

import (
	"math/rand/v2"
	"time"
)

// Backoff computes exponentially growing retry delays.
type Backoff struct{ Min, Max time.Duration }

// Delay returns the delay after a failure that followed the given number of earlier ones. It is
// random between half and all of Min doubled that many times, and never exceeds Max.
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
