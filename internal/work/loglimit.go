package work

import (
	"sync"
	"time"
)

const (
	logWindow  = 10 * time.Second
	maxLogKeys = 256
)

// LogLimiter limits the rate of log lines and suppresses repeats. The zero value is ready for use.
type LogLimiter struct {
	mu                 sync.Mutex
	lastLogged         map[string]time.Time
	windowStart        time.Time
	remaining, dropped int
}

// Allow reports whether a line may be logged, given a limit of burst lines every 10 s and of one line
// per key and interval. The first call in a window also returns how many lines exceeded the burst before.
func (l *LogLimiter) Allow(key string, burst int, interval time.Duration) (dropped int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if now.Sub(l.lastLogged[key]) < interval {
		return 0, false
	}
	if now.Sub(l.windowStart) >= logWindow {
		l.windowStart, l.remaining = now, burst
		dropped, l.dropped = l.dropped, 0
	}
	if l.remaining == 0 {
		l.dropped++
		return 0, false
	}
	if l.lastLogged == nil || len(l.lastLogged) >= maxLogKeys {
		l.lastLogged = map[string]time.Time{}
	}
	l.lastLogged[key] = now
	l.remaining--
	return dropped, true
}
