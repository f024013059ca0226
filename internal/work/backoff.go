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
	delay := b.Min
	for ; earlier > 0 && delay < b.Max; earlier-- {
		delay *= 2
	}
	delay = min(delay, b.Max)
	return delay - rand.N(delay/2+1)
}
