package hostlimit

import (
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

const (
	// recentPrefetch is how long after a prefetch a host's throttling is attributed to readahead.
	recentPrefetch = 5 * time.Second
	// maxPrefetchWait is how long a prefetch waits for the rate limit.
	maxPrefetchWait = 10 * time.Second
)

var prefetchBackoff = work.Backoff{Min: time.Hour, Max: 24 * time.Hour}

// prefetchBan keeps readahead away from a host whose real limits are below the configured ones.
// Such a host may serve a go command, but each burst of prefetches would get all requests throttled.
type prefetchBan struct {
	last  time.Time // when a prefetch last got a slot
	until time.Time
	bans  int
}

func (p *prefetchBan) areRecent(now time.Time) bool { return now.Sub(p.last) < recentPrefetch }

// ban notes that the host is throttling requests, and reports whether that starts a ban.
func (p *prefetchBan) ban(now time.Time) bool {
	if !p.areRecent(now) || now.Before(p.until) {
		return false
	}
	if now.Sub(p.until) > prefetchBackoff.Max {
		p.bans = 0
	}
	p.until = now.Add(prefetchBackoff.Ceiling(p.bans))
	p.bans++
	return true
}
