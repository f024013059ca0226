package conns

import (
	"slices"
	"sync"
	"time"
)

const (
	samples   = 64               // number of recent samples kept for percentiles
	smoothing = 8                // the newest sample has a weight of 1/smoothing in the mean
	halfLife  = 10 * time.Second // the mean halves at this interval while there are no new samples
)

// latency tracks a peer's recent response times. The zero value has no samples.
type latency struct {
	mu     sync.Mutex
	mean   time.Duration
	last   time.Time
	recent [samples]time.Duration // ring buffer; once it is full, recent[next] is the oldest sample
	next   int
	sorted []time.Duration
}

func (l *latency) add(d time.Duration) {
	d = max(d, 1) // 0 is reserved for "unknown"
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.sorted) == samples {
		at, _ := slices.BinarySearch(l.sorted, l.recent[l.next])
		l.sorted = slices.Delete(l.sorted, at, at+1)
	}
	l.recent[l.next] = d
	l.next = (l.next + 1) % samples
	at, _ := slices.BinarySearch(l.sorted, d)
	l.sorted = slices.Insert(l.sorted, at, d)
	if mean := l.decayedMean(); mean > 0 {
		d = mean + (d-mean)/smoothing
	}
	l.mean, l.last = max(d, 1), time.Now()
}

// decayedMean returns the mean, halved for every halfLife since the last sample. l.mu must be held.
func (l *latency) decayedMean() time.Duration {
	if l.mean == 0 {
		return 0
	}
	return max(l.mean>>min(time.Since(l.last)/halfLife, 62), 1)
}

// summary returns the mean, 95th percentile and minimum, or zeros if there are no samples.
func (l *latency) summary() (mean, p95, minimum time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := len(l.sorted)
	if n == 0 {
		return 0, 0, 0
	}
	return l.decayedMean(), l.sorted[(n*95+99)/100-1], l.sorted[0]
}
