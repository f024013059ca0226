package inflight

import (
	"sync"
	"time"
)

// NoticeTime lets a load balancer see three failed checks, 2 s apart.
const NoticeTime = 7 * time.Second

// HealthChecks records the times of health checks, to detect polling by a load balancer. The zero value is ready for use.
type HealthChecks struct {
	mu          sync.Mutex
	first, last time.Time // of the current series
}

// Record notes a check.
func (h *HealthChecks) Record() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.last) > NoticeTime {
		h.first = time.Now()
	}
	h.last = time.Now()
}

// AreRegular reports whether a load balancer is polling, so that a stopping server should first fail its checks for NoticeTime.
func (h *HealthChecks) AreRegular() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Since(h.last) < NoticeTime && h.last.Sub(h.first) > time.Second
}
