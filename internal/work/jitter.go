package work

import (
	"math/rand/v2"
	"time"
)

// Jitter returns period, randomly lengthened or shortened by up to the given fraction of it, so
// that periodic tasks of different processes do not run in step. For retries, use Backoff.
func Jitter(period time.Duration, fraction float64) time.Duration {
	return time.Duration(float64(period) * (1 + fraction*(2*rand.Float64()-1)))
}
