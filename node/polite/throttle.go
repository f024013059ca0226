package polite

import (
	"fmt"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/retryafter"
)

const (
	// maxThrottleWait is how long requests wait for a host that accepts none of them.
	maxThrottleWait = 5 * time.Minute
	// maxRefusals ends a request that a host keeps refusing for that long while it accepts others.
	maxRefusals = 10
	// briefPause is a delay for which even a request waits that the cache could answer without the host.
	briefPause = 3 * time.Second
	// quietPeriod is the time after a pause at which a host that has not refused again starts afresh.
	quietPeriod = time.Minute
)

// throttleBackoff applies if the host names no delay.
var throttleBackoff = work.Backoff{Min: time.Second, Max: 15 * time.Second}

// throttling is the state of a host that is rate limiting requests. Host.mu guards it.
type throttling struct {
	cause        *cacheapi.Error // set from a refusal until a normal response after the pause
	began, until time.Time       // of the last pause
	since        time.Time       // the host has accepted nothing after this time
	pauses       int             // since then
	lastGroup    string          // the repository or module that was refused last
}

func (t *throttling) isPaused(now time.Time) bool { return t.until.After(now) }

// isLong reports whether the pause ends more than briefPause after the host last accepted anything.
func (t *throttling) isLong(now time.Time) bool {
	return t.isPaused(now) && t.until.Sub(t.since) > briefPause
}

// isHopeless reports whether requests fail instead of waiting for the current pause.
func (t *throttling) isHopeless(now time.Time) bool {
	return t.isPaused(now) && (t.until.Sub(now) > maxThrottleWait || now.Sub(t.since) >= maxThrottleWait)
}

// accepted records a normal response. It does not end a pause, because the request may be older.
func (t *throttling) accepted(now time.Time) {
	t.since, t.pauses, t.lastGroup = now, 0, ""
	if !t.isPaused(now) {
		t.cause = nil
	}
}

// expire forgets earlier refusals that say nothing about a new one.
func (t *throttling) expire(now time.Time) {
	if t.cause == nil || now.Sub(t.until) > quietPeriod {
		t.accepted(now)
	}
}

// errorAt returns the error for a request that does not wait for the pause.
func (t *throttling) errorAt(now time.Time) *cacheapi.Error {
	e := *t.cause
	e.RetryAfter, e.Err = t.until.Sub(now), ErrLeftAlone
	if refused := now.Sub(t.since); refused >= maxThrottleWait {
		e.Text += fmt.Sprintf(" (no request was accepted for %s)", textfmt.Duration(refused))
	}
	return &e
}

// refusal is a response by which a host throttles a request.
type refusal struct {
	text   string        // must not name a module, because other requests may fail with it
	delay  time.Duration // zero if the host names none
	sent   time.Time
	group  string
	repeat bool // the request has been refused before
}

// Refused records a throttling response with the given text, and returns the resulting delay. If
// hasDelay is set, the delay is d, capped at one hour. Otherwise it is an exponential backoff.
// Other requests fail with the text, so it must not name a module.
func (h *Host) Refused(d time.Duration, hasDelay bool, text string) time.Duration {
	r := refusal{text: text, sent: time.Now()}
	if hasDelay {
		r.delay = d
	}
	return h.refuse(r)
}

// refuse pauses the host, and returns the delay that r causes.
func (h *Host) refuse(r refusal) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	now, t := time.Now(), &h.throttling
	h.record().Responded()
	h.record().NoteError(r.text)
	t.expire(now)
	sameBurst := t.isPaused(now) || r.sent.Before(t.began)
	// Refusals of one repository say little about the others, so only its own requests back off further.
	sameResource := r.repeat || (r.group != "" && r.group == t.lastGroup)
	t.lastGroup = r.group
	delay := min(r.delay, retryafter.Max)
	switch {
	case delay > 0:
	case sameBurst:
		return max(t.until.Sub(now), 0)
	case sameResource:
		delay = throttleBackoff.Min
	default:
		delay = throttleBackoff.Ceiling(t.pauses)
	}
	if until := now.Add(delay); until.After(t.until) {
		h.pause(now, until, r.text, !sameResource)
		h.set.markChanged(h.name)
	}
	return delay
}

// pause holds requests back until the given time. If counts is set, a new pause lengthens the next. h.mu must be held.
func (h *Host) pause(now, until time.Time, text string, counts bool) {
	t, cause := &h.throttling, &cacheapi.Error{Reason: cacheapi.Busy, Source: h.name, Text: text}
	if t.cause == nil {
		h.logBackoff(Held, until, cause)
	}
	if h.prefetches.ban(now) {
		h.set.log.Warn("not prefetching from a host that limits requests: lower --host-requests or --host-rate",
			"upstream", h.name, "duration_ms", h.prefetches.until.Sub(now).Milliseconds())
	}
	if !t.isPaused(now) {
		t.began = now
		if counts {
			t.pauses++
		}
	}
	t.cause, t.until = cause, until
	h.queue.resumeAt(until)
	if t.isLong(now) {
		for _, w := range h.waiting {
			w.op.MarkThrottled(h.name)
		}
	}
}
