package outcomes

import (
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	// FailureThreshold is the number of distinct failed requests that indicate a problem with their source.
	FailureThreshold = 3
	// MinBackoff is the first pause for a source that is down.
	MinBackoff = time.Second
	// MaxBackoff is the longest.
	MaxBackoff = 30 * time.Second
	// MaxPeerBackoff is the longest pause that another node's report can cause.
	MaxPeerBackoff = 5 * time.Second

	recentResponse = 10 * time.Second // a response this recent overrides another node's report
)

// Reach says whether a source responds. The zero value means that nothing is known.
type Reach struct {
	Responded time.Time     // when the last response arrived
	Failures  int           // distinct requests that got none since; at most FailureThreshold
	PingTime  time.Duration // how long the last answered ping or probe took

	Down      *cacheapi.Error // why the source is down, or nil
	DownSince time.Time
	RetryAt   time.Time // when the next request may try a source that is down
	Trying    bool      // that request is under way

	HangsSince time.Time // zero unless the source ignores pings

	LastError   string
	LastErrorAt time.Time
}

// Hangs reports whether the source neither responds nor refuses connections.
func (r Reach) Hangs() bool { return !r.HangsSince.IsZero() }

var errHangs = &cacheapi.Error{Reason: cacheapi.Slow, Source: "upstream", Text: "no response, even to a ping"}

// Failure returns why and since when the source is down or hangs, or nil.
func (r Reach) Failure() (since time.Time, cause *cacheapi.Error) {
	if r.Down == nil && r.Hangs() {
		return r.HangsSince, errHangs
	}
	return r.DownSince, r.Down
}

// Timeout returns the time to allow for a ping or probe: the usual time, or more if the source is known to be slow.
func (r Reach) Timeout(usual time.Duration) time.Duration { return max(usual, 2*r.PingTime) }

// Reach returns whether the source responds.
func (r *Record) Reach() Reach {
	r.mu.Lock()
	defer r.mu.Unlock()
	reach := r.reach
	reach.Failures = len(r.failed)
	return reach
}

func (r *Record) update(change func(*Reach)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.reach)
}

// Responded records a response, which shows only that the source is reachable.
func (r *Record) Responded() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reach.Responded = time.Now()
	r.markUp()
	if r.nextResponse != nil {
		close(r.nextResponse)
		r.nextResponse = nil
	}
}

// awaitResponse returns a channel that the next response closes.
func (r *Record) awaitResponse() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.nextResponse == nil {
		r.nextResponse = make(chan struct{})
	}
	return r.nextResponse
}

// Pinged records how long the source took to answer a ping or probe.
func (r *Record) Pinged(took time.Duration) { r.update(func(s *Reach) { s.PingTime = took }) }

// Failed records a request that got no response; began is when its last attempt started. Only failures
// to connect count toward marking the source down. It reports whether a backoff has begun or ended.
func (r *Record) Failed(request string, began time.Time, connected bool, err *cacheapi.Error) (changed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now, wasDown := time.Now(), r.reach.Down != nil
	r.reach.Trying, r.reach.LastError, r.reach.LastErrorAt = false, err.Error(), now
	if r.reach.Responded.After(began) || r.reach.RetryAt.After(now) {
		return false
	}
	if connected {
		if wasDown {
			r.clearDown()
		}
		r.failed, r.unconnected = addDistinct(r.failed, request), nil
		return wasDown
	}
	r.failed, r.unconnected = addDistinct(r.failed, request), addDistinct(r.unconnected, request)
	if wasDown {
		r.failedTrials++
	} else if len(r.unconnected) < FailureThreshold {
		return false
	}
	pause := work.Backoff{Min: MinBackoff, Max: MaxBackoff}.Ceiling(r.failedTrials)
	r.markDown(&cacheapi.Error{Reason: err.Reason, Source: err.Source, Text: err.Text}, pause)
	return true
}

func addDistinct(requests []string, request string) []string {
	if len(requests) == FailureThreshold || slices.Contains(requests, request) {
		return requests
	}
	return append(requests, request)
}

// MarkDown records a failure that proves the source unreachable, such as that of a probe.
func (r *Record) MarkDown(err *cacheapi.Error) { r.update(func(*Reach) { r.markDown(err, 0) }) }

// MarkUp ends an outage without counting as a response.
func (r *Record) MarkUp() { r.update(func(*Reach) { r.markUp() }) }

// Trying records whether a request is testing a source that is down. Others are not sent meanwhile.
func (r *Record) Trying(trying bool) { r.update(func(s *Reach) { s.Trying = trying && s.Down != nil }) }

// NoteError records an error for display. Any user of 'ringmod status' can read it.
func (r *Record) NoteError(text string) {
	r.update(func(s *Reach) { s.LastError, s.LastErrorAt = text, time.Now() })
}

// LearnDown applies another node's report that the source is down, unless this process knows better.
func (r *Record) LearnDown(err *cacheapi.Error, pause time.Duration) {
	r.update(func(s *Reach) {
		if s.Down == nil && time.Since(s.Responded) > recentResponse {
			s.LastError, s.LastErrorAt = err.Error(), time.Now()
			r.markDown(err, min(pause, MaxPeerBackoff))
		}
	})
}

// LearnUp ends the backoff, because the source has responded to another node.
func (r *Record) LearnUp() { r.update(func(s *Reach) { s.RetryAt = time.Time{} }) }

func (r *Record) markUp() {
	r.clearDown()
	r.reach.HangsSince = time.Time{}
}

func (r *Record) clearDown() {
	r.failed, r.unconnected, r.failedTrials = nil, nil, 0
	r.reach.Down, r.reach.RetryAt, r.reach.Trying = nil, time.Time{}, false
}

func (r *Record) markDown(err *cacheapi.Error, pause time.Duration) {
	if r.reach.Down == nil {
		r.reach.DownSince = time.Now()
	}
	r.reach.Down, r.reach.RetryAt = err, time.Now().Add(pause)
}
