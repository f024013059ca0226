package hostlimit

import (
	"crypto/tls"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/outcomes"
	"github.com/ringmod/ringmod/internal/source/retryafter"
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
// A [Request] waits for them. Its outcome is reported with Answered, Failed or Dropped.
type Host struct {
	set   *Hosts
	name  string
	queue *queue

	robots robotsState

	lastUsed time.Time // guarded by set.mu

	refusalLogs rate.Sometimes
	distrusted  atomic.Bool // the last failure was due to its certificate, which other nodes may trust

	mu       sync.Mutex
	accounts map[string]*account // by name
	waiting  map[*Request]waiter
	labelled bool // the host has its own metric label

	requests    uint64
	rate        float64 // requests per second, as of lastRequest
	lastRequest time.Time
}

func (h *Host) record() *outcomes.Record { return h.set.outcomes.Of(h.name) }

func (h *Host) reach() outcomes.Reach { return h.set.outcomes.Peek(h.name).Reach() }

// Name returns the host name in lower case.
func (h *Host) Name() string { return h.name }

// Patient reports whether failed requests should be retried. It returns false if the host is down,
// or if three different requests in a row have failed.
func (h *Host) Patient() bool {
	reach := h.reach()
	return reach.Down == nil && reach.Failures < outcomes.FailureThreshold
}

// IsPaused reports whether requests are held back because the host is rate limiting them.
func (h *Host) IsPaused() bool { return h.current().State == Held }

// IsDown reports whether the host is considered unreachable.
func (h *Host) IsDown() bool { return h.reach().Down != nil }

// Answered records that the host sent a response that does not signal rate limiting.
func (h *Host) Answered() { h.accept(cacheapi.Options{}, time.Now()) }

// accept records such a response to a request with the given options.
func (h *Host) accept(o cacheapi.Options, sent time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	wasDown := h.IsDown()
	h.record().Responded()
	now, a := time.Now(), h.account(o.Account)
	switch {
	case a.isPaused(now): // the request was sent before the pause began
	case wasDown:
		h.announceRecovery(Down)
	case a.cause != nil:
		h.announceRecovery(Held)
	}
	a.accepted(o.Group, sent, now)
}

func (h *Host) announceRecovery(was State) {
	h.set.log.Info("upstream host recovered", "upstream", h.name, "was", was.String(), "duration_ms", time.Since(h.reach().LastErrorAt).Milliseconds())
	h.set.markChanged(h.name)
}

func (h *Host) logBackoff(state State, until time.Time, err *cacheapi.Error) {
	log := h.set.log.Warn
	if state == Down && h.queue.kind() != Proxy { // a client may have mistyped it; otherwise the prober warns
		log = h.set.log.Info
	}
	log("backing off from upstream host", "upstream", h.name, "state", state.String(), "duration_ms", time.Until(until).Milliseconds(),
		"waiting", len(h.waiting), "err", err)
}

// Failed records that all attempts of a request failed; began is when the last one started. Only
// failures to connect (connected is false) count toward marking the host down. Other requests then
// fail with the text of such an error, so it must not name a module.
func (h *Host) Failed(request string, began time.Time, connected bool, err *cacheapi.Error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.account("").isPaused(time.Now()) {
		h.record().NoteError(err.Error())
		return
	}
	_, isCertificate := errors.AsType[*tls.CertificateVerificationError](err)
	h.distrusted.Store(isCertificate)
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

// learn merges another process's state of the named account.
func (h *Host) learn(at time.Time, name string, hold Hold) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.accounts[name] == nil && len(h.accounts) >= maxHolds {
		return
	}
	if hold.State == Held { // releases before 0.9.0 pause a host for up to an hour after one refusal
		hold.Left = min(hold.Left, maxPause)
	}
	now, until, record, a := time.Now(), at.Add(min(hold.Left, retryafter.Max)), h.record(), h.account(name)
	switch left := until.Sub(now); {
	case hold.State == OK:
		record.LearnUp()
		a.reset(now)
	case hold.Error == nil, left <= 0:
	case hold.State == Held && until.After(a.until):
		record.MarkUp()
		if !a.isPaused(now) { // or else it could replace this node's error, which names the module
			record.NoteError(hold.Error.Text)
		}
		a.expire(now)
		a.named = at.Add(min(hold.Error.RetryAfter, retryafter.Max))
		h.pause(a, now, until, hold.Error.Text, true)
	case hold.State == Down && !a.isPaused(now) && !h.IsDown():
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
	if a := h.account(""); a.isPaused(time.Now()) {
		return h.holdOf(a)
	}
	if reach := h.reach(); reach.Down != nil {
		return Hold{Host: h.name, State: Down, Left: max(time.Until(reach.RetryAt), 0), Error: reach.Down}
	}
	return Hold{Host: h.name}
}

func (h *Host) holdOf(a *account) Hold {
	cause := *a.cause
	cause.RetryAfter = max(time.Until(a.named), 0)
	return Hold{Host: h.name, State: Held, Left: time.Until(a.until), Error: &cause}
}

// pauses returns the state of each paused account, by name.
func (h *Host) pauses() map[string]Hold {
	h.mu.Lock()
	defer h.mu.Unlock()
	now, all := time.Now(), map[string]Hold{}
	for name, a := range h.accounts {
		if a.isPaused(now) {
			all[name] = h.holdOf(a)
		}
	}
	return all
}

// isIdle reports whether h can be evicted.
func (h *Host) isIdle() bool {
	if h.queue.kind() == Proxy || h.current().Left > 0 || !h.queue.slots.Idle() {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	for _, a := range h.accounts {
		a.dropHolds(now)
		if a.isPaused(now) || len(a.holds) > 0 {
			return false
		}
	}
	return true
}

// decayedRate returns the exponentially decaying request rate at now. h.mu must be held.
func (h *Host) decayedRate(now time.Time) float64 {
	return h.rate * math.Exp(-now.Sub(h.lastRequest).Seconds()/rateWindow.Seconds())
}
