package work

import (
	"math/rand/v2"
	"time"
)

// Backoff computes exponentially growing retry delays.
type Backoff struct{ Min, Max time.Duration }

// Delay returns a random retry delay between 50% and 100% of b.Ceiling(earlier). The argument
// counts the failures before the latest one, so it is 0 for the first retry.
func (b Backoff) Delay(earlier int) time.Duration {
	delay := b.Ceiling(earlier)
	return delay - rand.N(delay/2+1)
}

// Ceiling returns the delay without jitter: b.Min, doubled for each earlier failure, up to b.Max.
func (b Backoff) Ceiling(earlier int) time.Duration {
	delay := b.Min
	for ; earlier > 0 && delay < b.Max; earlier-- {
		delay *= 2
	}
	return min(delay, b.Max)
}

// Jitter returns period, randomly lengthened or shortened by up to the given fraction of it, so
// that periodic tasks of different processes do not run in step. For retries, use Backoff.
func Jitter(period time.Duration, fraction float64) time.Duration {
	return time.Duration(float64(period) * (1 + fraction*(2*rand.Float64()-1)))
}
