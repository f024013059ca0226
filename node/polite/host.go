package polite

import (
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/outcomes"
	"github.com/ringmod/ringmod/internal/work"
)

// State is the availability of a host.
type State uint8

// The states of an upstream host.
const (
	OK   State = iota // requests may be sent
	Held              // throttled: the host is rate limiting requests
	Down              // unreachable
)

var stateNames = [...]string{OK: "ok", Held: "held", Down: "down"}

func (s State) String() string {
	if int(s) < len(stateNames) {
		return stateNames[s]
	}
	return "unknown"
}

// ErrLeftAlone is wrapped by the error for a request that was not sent because the host is
// throttled or down. Callers need not log it, because the start of the backoff was logged.
var ErrLeftAlone = errors.New("backing off from the host")

// Hold is the state of a host, as exchanged between processes.
type Hold struct {
	Host  string
	State State
	Left  time.Duration   // remaining backoff; if zero, the host may be tried
	Error *cacheapi.Error // returned for requests to the host; has reason Busy if the host is throttled, and is nil if State is OK
}

// Host holds the limits and state shared by all of a process's requests to one host.
//
// A request calls EnterWith once to take a slot. Each attempt calls TurnWith before it is sent, and the
// outcome is reported with Answered, Refused, Failed or Dropped.
type Host struct {
	set   *Hosts
	name  string
	queue *queue

	robots robotsState

	lastUsed time.Time // guarded by set.mu

	mu         sync.Mutex
	throttled  *cacheapi.Error // set from a throttling response until a normal one after the delay
	until      time.Time       // end of that delay
	throttles  int             // consecutive throttling periods; determines the default delay
	labelled   bool            // the host has its own metric label
	prefetches prefetchBan

	requests    uint64
	rate        float64 // requests per second, as of lastRequest
	lastRequest time.Time
}

func (h *Host) record() *outcomes.Record { return h.set.outcomes.Of(h.name) }

func (h *Host) reach() outcomes.Reach { return h.set.outcomes.Peek(h.name).Reach() }

// Name returns the host name in lower case.
func (h *Host) Name() string { return h.name }

// backoffError returns an error if the host's backoff rules out a request. h.mu must be held.
func (h *Host) backoffError(now, deadline time.Time, prefetch bool) error {
	left, reach := h.until.Sub(now), h.reach()
	mustNotTry := prefetch || reach.RetryAt.After(now) || reach.Trying
	switch {
	case left > 0 && (prefetch || h.until.After(deadline)):
		e := *h.throttled
		e.RetryAfter, e.Err = left, ErrLeftAlone
		return &e
	case reach.Down != nil && mustNotTry:
		e := *reach.Down
		e.RetryAfter, e.Err = max(reach.RetryAt.Sub(now), outcomes.MinBackoff), ErrLeftAlone
		e.Text += fmt.Sprintf(" (last failed %s ago, not retried yet)", now.Sub(reach.LastErrorAt).Round(time.Second))
		if prefetch {
			e.Reason = cacheapi.Busy
		}
		return &e
	case prefetch && now.Before(h.prefetches.until):
		return &cacheapi.Error{Reason: cacheapi.Busy, Err: ErrLeftAlone, Text: h.name + " has recently throttled prefetches"}
	}
	return nil
}

// Patient reports whether failed requests should be retried. It returns false if the host is down,
// or if three different requests in a row have failed.
func (h *Host) Patient() bool {
	reach := h.reach()
	return reach.Down == nil && reach.Failures < outcomes.FailureThreshold
}

// IsDown reports whether the host is considered unreachable.
func (h *Host) IsDown() bool { return h.reach().Down != nil }

// Answered records that the host sent a response that does not signal rate limiting.
func (h *Host) Answered() {
	h.mu.Lock()
	defer h.mu.Unlock()
	wasDown := h.IsDown()
	h.record().Responded()
	switch {
	case h.until.After(time.Now()):
		return // a response to a request that was sent before the throttling began
	case wasDown:
		h.announceRecovery(Down)
	case h.throttled != nil:
		h.announceRecovery(Held)
	}
	h.throttled, h.throttles = nil, 0
}

func (h *Host) announceRecovery(was State) {
	h.set.log.Info("upstream host recovered", "upstream", h.name, "was", was.String(), "duration_ms", time.Since(h.reach().LastErrorAt).Milliseconds())
	h.set.markChanged(h.name)
}

func (h *Host) logBackoff(state State, until time.Time, err *cacheapi.Error) {
	h.set.log.Warn("backing off from upstream host", "upstream", h.name, "state", state.String(), "duration_ms", time.Until(until).Milliseconds(), "err", err)
}

// Refused records a throttling response with the given text, and returns the resulting delay. If
// hasDelay is set, the delay is d, capped at one hour. Otherwise it is an exponential backoff.
// Other requests fail with the text, so it must not name a module.
func (h *Host) Refused(d time.Duration, hasDelay bool, text string) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	h.record().Responded()
	h.record().NoteError(text)
	throttled := h.until.After(now)
	switch {
	case hasDelay:
	case h.prefetches.areRecent(now): // the ban removes the cause, and clients should not pay for it
		d = prefetchThrottleDelay
	default:
		d = work.Backoff{Min: minThrottleBackoff, Max: maxThrottleBackoff}.Ceiling(h.throttles)
	}
	d = min(max(d, 0), maxRetryAfter)
	if !throttled {
		h.throttles++
	}
	until := now.Add(d)
	if throttled && !until.After(h.until) {
		return d
	}
	h.throttle(until, text)
	h.set.markChanged(h.name)
	return d
}

// Failed records that all attempts of a request failed; began is when the last one started. Only
// failures to connect (connected is false) count toward marking the host down. Other requests then
// fail with the text of such an error, so it must not name a module.
func (h *Host) Failed(request string, began time.Time, connected bool, err *cacheapi.Error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.until.After(time.Now()) {
		h.record().NoteError(err.Error())
		return
	}
	wasDown := h.IsDown()
	if !h.record().Failed(request, began, connected, err) {
		return
	}
	if reach := h.reach(); reach.Down == nil {
		h.announceRecovery(Down)
	} else if !wasDown {
		h.logBackoff(Down, reach.RetryAt, reach.Down)
	}
	h.set.markChanged(h.name)
}

// Unreachable is like Failed for a connection failure, with began as the request's identifier.
func (h *Host) Unreachable(began time.Time, err *cacheapi.Error) {
	h.Failed(began.String(), began, false, err)
}

// Dropped records that a request ended without revealing anything about the host's state.
func (h *Host) Dropped() { h.record().Trying(false) }

// throttle holds requests back until the given time. h.mu must be held.
func (h *Host) throttle(until time.Time, text string) {
	err := &cacheapi.Error{Reason: cacheapi.Busy, Source: h.name, Text: text}
	if h.throttled == nil {
		h.logBackoff(Held, until, err)
	}
	if now := time.Now(); h.prefetches.ban(now) {
		h.set.log.Warn("not prefetching from a host that limits requests: lower --host-requests or --host-rate",
			"upstream", h.name, "duration_ms", h.prefetches.until.Sub(now).Milliseconds())
	}
	h.throttled, h.until = err, until
	h.queue.drain()
}

func (h *Host) learn(at time.Time, hold Hold) {
	h.mu.Lock()
	defer h.mu.Unlock()
	until, record := at.Add(min(hold.Left, maxRetryAfter)), h.record()
	switch left := time.Until(until); {
	case hold.State == OK:
		record.LearnUp()
	case hold.Error == nil, left <= 0:
	case hold.State == Held && until.After(h.until):
		record.MarkUp()
		record.NoteError(hold.Error.Text)
		h.throttle(until, hold.Error.Text)
	case hold.State == Down && h.throttled == nil && !h.IsDown():
		record.LearnDown(hold.Error, left)
		if reach := record.Reach(); reach.Down != nil {
			h.logBackoff(Down, reach.RetryAt, reach.Down)
		}
	}
}

// current returns the state to report to other processes.
func (h *Host) current() Hold {
	h.mu.Lock()
	defer h.mu.Unlock()
	if left := time.Until(h.until); left > 0 {
		return Hold{Host: h.name, State: Held, Left: left, Error: h.throttled}
	}
	if reach := h.reach(); reach.Down != nil {
		return Hold{Host: h.name, State: Down, Left: max(time.Until(reach.RetryAt), 0), Error: reach.Down}
	}
	return Hold{Host: h.name}
}

// isIdle reports whether h can be evicted.
func (h *Host) isIdle() bool {
	return h.queue.kind() != Proxy && h.current().Left == 0 && h.queue.slots.Idle()
}

// decayedRate returns the exponentially decaying request rate at now. h.mu must be held.
func (h *Host) decayedRate(now time.Time) float64 {
	return h.rate * math.Exp(-now.Sub(h.lastRequest).Seconds()/rateWindow.Seconds())
}
