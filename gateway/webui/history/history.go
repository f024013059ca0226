// Package history records a gateway's recent module traffic by sampling its Prometheus metrics.
package history

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
)

const (
	// Interval is the time between samples.
	Interval = 5 * time.Second
	// Retention is how long samples are kept.
	Retention = 6 * time.Hour

	capacity = int(Retention/Interval) + 1
)

// History is a ring buffer of samples. It is safe for concurrent use.
type History struct {
	metrics prometheus.Gatherer

	mu      sync.Mutex
	samples []sample // sample number n is at n%capacity
	count   int      // samples ever added
}

// New returns an empty History. Run fills it.
func New(metrics prometheus.Gatherer) *History { return &History{metrics: metrics} }

// Run samples the metrics until ctx ends.
func (h *History) Run(ctx context.Context) error {
	ticker := time.Tick(Interval)
	passes := task.Periodic(ctx, "traffic-history")
	for {
		if s, ok := read(h.metrics); ok {
			h.add(s)
			passes.Succeeded()
		}
		if !work.Await(ctx, ticker) {
			return nil
		}
	}
}

func (h *History) add(s sample) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.count > 0 {
		if last := h.at(h.count - 1); slices.Equal(s.bounds, last.bounds) {
			s.bounds = last.bounds // saves memory
		}
	}
	if h.count < capacity {
		h.samples = append(h.samples, s)
	} else {
		h.samples[h.count%capacity] = s
	}
	h.count++
}

func (h *History) at(n int) sample { return h.samples[n%capacity] }

// oldest returns the number of the first sample that is within span of the newest.
func (h *History) oldest(span time.Duration) int {
	n := h.count - 1
	// The margin keeps a sample that the ticker's jitter put just outside.
	start := h.at(n).time.Add(-span - Interval/2)
	for n > h.count-len(h.samples) && h.at(n-1).time.After(start) {
		n--
	}
	return n
}

// Total returns the traffic of the last span as one point, which is shorter than span if the
// history is. It reports false until there are two samples.
func (h *History) Total(span time.Duration) (Point, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.count < 2 {
		return Point{}, false
	}
	return between(h.at(min(h.oldest(span), h.count-2)), h.at(h.count-1)), true
}

// Points returns the traffic of the last span in intervals of about step, oldest first.
// Intervals keep their boundaries from call to call, so the first and last may be shorter.
func (h *History) Points(span, step time.Duration) []Point {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.count < 2 {
		return nil
	}
	var points []Point
	stride, last := max(1, int(step/Interval)), h.count-1
	for from := h.oldest(span); from < last; {
		to := min(from-from%stride+stride, last)
		points = append(points, between(h.at(from), h.at(to)))
		from = to
	}
	return points
}
