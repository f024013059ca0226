package polite

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/gate"
)

// State is how a host does.
type State uint8

// The states.
const (
	OK   State = iota // it may be asked
	Held              // it has asked to be left alone
	Down              // it cannot be reached
)

var stateNames = [...]string{OK: "ok", Held: "held", Down: "down"} //nolint:gochecknoglobals // never written

func (s State) String() string {
	if int(s) < len(stateNames) {
		return stateNames[s]
	}
	return "unknown"
}

// ErrLeftAlone is wrapped by the error of a request that was not sent, as the host is held or
// down, which was logged when it began.
var ErrLeftAlone = errors.New("backing off from the host")

// Hold is what processes tell each other of a host.
type Hold struct {
	Host  string
	State State
	Left  time.Duration // for which it is not asked; 0 = it may be tried
	Error *cache.Error  // that requests get: Busy for a host that is held; nil with OK
}

// Host is what all requests of a process to one host share.
//
// A request enters, waits for its turn, is sent, and is then followed by one of Answered,
// Refused, Failed and Dropped; that repeats with each attempt.
type Host struct {
	set  *Hosts
	name string
	gate gate.Gate

	robots robotsState

	lastUsed time.Time // guarded by the lock of set

	mu           sync.Mutex
	kind         Kind
	limiter      *rate.Limiter // nil before the first request
	drainTokens  bool          // it begins without anything saved up
	state        State
	until        time.Time // not asked before; of a state other than OK
	err          *cache.Error
	fails        int  // how often in a row a hold or a failure followed another
	probing      bool // a request is trying a host that is down
	lastResponse time.Time
	failed       []string // requests since then that have failed, at most several
	unconnected  []string // those of them that got no connection, likewise
	labelled     bool     // it has metrics of its own

	requests      uint64
	rate          float64 // a second, as of last
	lastRequest   time.Time
	lastError     string // the latest
	lastErrorTime time.Time
}

// Name returns the name, in lower case.
func (h *Host) Name() string { return h.name }

// share is this process's part of what the cluster may.
func (h *Host) share() float64 { return min(max(h.set.cfg.Share(), 0.001), 1) }

// limit is how many requests this process may have at once.
func (h *Host) limit() int {
	h.mu.Lock()
	_, concurrency := h.set.limits(h.kind)
	h.mu.Unlock()
	return max(int(float64(concurrency)*h.share()), 1)
}

// Enter waits for one of the places for requests at once, unless the host is not to be asked before
// deadline; then the error is as that of Turn. The caller calls leave when the body is
// done; calling it again does nothing. What no client waits for (gate.Ahead) is refused while
// the host is held or down at all.
func (h *Host) Enter(ctx context.Context, large bool, deadline time.Time) (leave func(), err error) {
	select {
	case <-h.set.ready:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	h.mu.Lock()
	err = h.backoffError(time.Now(), deadline, gate.IsPrefetch(ctx))
	h.mu.Unlock()
	if err != nil {
		return nil, err
	}
	leave, err = h.gate.Enter(ctx, large)
	if errors.Is(err, gate.ErrNoPrefetchSlots) {
		return nil, h.prefetchLimitError()
	}
	if err != nil {
		return nil, err
	}
	return sync.OnceFunc(leave), nil
}

// Turn waits until a request may be sent, no longer than to the deadline. A host that is not to be
// asked before that is a *cache.Error at once: Busy, or what was wrong with it when it
// was last tried. Other errors are those of ctx.
func (h *Host) Turn(ctx context.Context, deadline time.Time) error {
	return h.wait(ctx, deadline, true)
}

// Pass is Turn for a request that another host has led here, such as a module proxy that
// redirects to an object store. It went by the rate of that one, and need not be followed
// by anything.
func (h *Host) Pass(ctx context.Context, deadline time.Time) error {
	return h.wait(ctx, deadline, false)
}

func (h *Host) wait(ctx context.Context, deadline time.Time, paced bool) error {
	for {
		wait, err := h.tryTurn(deadline, paced, gate.IsPrefetch(ctx))
		if err != nil || wait <= 0 {
			return err
		}
		waiting, stop := gate.UntilClientWaits(ctx)
		_ = work.Sleep(waiting, wait)
		stop()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
}

// turn returns how long to wait before the next look; 0: it is the caller's turn. ahead says
// that no client waits for it.
func (h *Host) tryTurn(deadline time.Time, paced, prefetch bool) (time.Duration, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	if err := h.backoffError(now, deadline, prefetch); err != nil {
		return 0, err
	}
	if wait := h.until.Sub(now); h.state == Held && wait > 0 {
		return wait, nil
	}
	if paced {
		if wait, err := h.pace(now, deadline, prefetch); wait > 0 || err != nil {
			return wait, err
		}
	}
	h.probing = h.probing || paced && h.state == Down
	h.requests++
	h.rate = h.decayedRate(now) + 1/rateWindow.Seconds()
	h.lastRequest = now
	return 0, nil
}

// pace takes one request off the rate, or returns how long to wait for one. What is ahead
// leaves clients half of what a second brings. The lock is held.
func (h *Host) pace(now, deadline time.Time, prefetch bool) (time.Duration, error) {
	clusterRate, _ := h.set.limits(h.kind)
	perSecond := rate.Limit(clusterRate * h.share())
	burst := max(int(math.Ceil(float64(perSecond))), 1) // what a second brings
	switch {
	case h.limiter == nil || h.drainTokens:
		h.limiter = rate.NewLimiter(perSecond, burst)
		if h.drainTokens {
			h.limiter.AllowN(now, burst)
			h.drainTokens = false
		}
	case h.limiter.Limit() != perSecond:
		h.limiter.SetLimitAt(now, perSecond)
		h.limiter.SetBurstAt(now, burst)
	}
	need := 1.0
	if prefetch {
		need += float64(burst) / 2
	}
	if need > float64(burst) {
		return 0, h.prefetchLimitError()
	}
	missing := need - h.limiter.TokensAt(now)
	if missing <= 0 && h.limiter.AllowN(now, 1) {
		return 0, nil
	}
	wait := max(time.Duration(missing/float64(perSecond)*float64(time.Second)), time.Millisecond)
	if now.Add(wait).After(deadline) {
		return 0, &cache.Error{
			Reason: cache.Busy, Source: h.name, RetryAfter: wait,
			Text: fmt.Sprintf("the cluster's rate limit for this host is exceeded (%.3g requests per second)", clusterRate),
		}
	}
	return wait, nil
}

// noSpare is the error for what no client waits for where there is never room for it.
func (h *Host) prefetchLimitError() error {
	return &cache.Error{Reason: cache.Busy, Source: h.name, Text: "this node's share of the host's limits is too small for prefetching (--host-rate, --host-requests)"}
}

// refuse returns an error when the host is not to be asked before deadline, and for what is ahead
// when it is held or down. The lock is held.
func (h *Host) backoffError(now, deadline time.Time, prefetch bool) error {
	left := h.until.Sub(now)
	switch {
	case h.state == Held && (prefetch || h.until.After(deadline)) && left > 0:
		e := *h.err
		e.RetryAfter, e.Err = left, ErrLeftAlone
		return &e
	case h.state == Down && (prefetch || left > 0 || h.probing):
		e := *h.err
		e.RetryAfter, e.Err = max(left, minDownBackoff), ErrLeftAlone
		e.Text += fmt.Sprintf(" (last failed %s ago, not retried yet)", now.Sub(h.lastErrorTime).Round(time.Second))
		if prefetch {
			e.Reason = cache.Busy
		}
		return &e
	}
	return nil
}

// Patient reports whether trying again is worth the wait: a host that is down, or has
// failed several requests since it answered last, is tried once.
func (h *Host) Patient() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.state != Down && len(h.failed) < failureThreshold
}

// IsDown reports whether it cannot be reached, as far as is known.
func (h *Host) IsDown() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.state == Down
}

// Answered notes an answer that was no refusal.
func (h *Host) Answered() {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	h.lastResponse, h.probing = now, false
	if h.state == Held && h.until.After(now) {
		return // a request that was under way
	}
	h.markHealthy(now)
}

// recover ends what was wrong. The lock is held.
func (h *Host) markHealthy(now time.Time) {
	h.fails, h.failed, h.unconnected = 0, nil, nil
	if h.state == OK {
		return
	}
	h.set.log.Info("upstream host recovered", "upstream", h.name, "was", h.state.String(), "duration_ms", now.Sub(h.lastErrorTime).Milliseconds())
	h.state, h.until, h.err = OK, time.Time{}, nil
	h.set.markChanged(h.name)
}

// Refused notes an answer that asks to be left alone: for d, or for how long told is
// false. It returns the time that was made of that. text is what the host said.
func (h *Host) Refused(d time.Duration, hasDelay bool, text string) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	h.lastResponse, h.probing, h.unconnected = now, false, nil
	h.recordError(now, text)
	throttled := h.state == Held && h.until.After(now)
	if !hasDelay {
		d = work.Backoff{Min: minThrottleBackoff, Max: maxThrottleBackoff}.Ceiling(h.fails)
	}
	d = min(max(d, 0), maxRetryAfter)
	if !throttled {
		h.fails++
	}
	until := now.Add(d)
	if throttled && !until.After(h.until) {
		return d
	}
	h.backOff(Held, until, &cache.Error{Reason: cache.Busy, Source: h.name, Text: text})
	h.set.markChanged(h.name)
	return d
}

// Failed notes that a request has failed for good, with all its attempts, the last of which
// began at that time. met tells that there was a connection: then the failure says something
// of the request alone. The host is down when several different requests have got none, and
// no other was answered meanwhile.
func (h *Host) Failed(request string, began time.Time, connected bool, err *cache.Error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	h.probing = false
	h.recordError(now, err.Error())
	if h.lastResponse.After(began) || h.until.After(now) {
		return // it answers others; or this is known
	}
	if connected {
		if h.state == Down {
			h.markHealthy(now)
		}
		h.failed, h.unconnected = addFailure(h.failed, request), nil
		return
	}
	h.failed, h.unconnected = addFailure(h.failed, request), addFailure(h.unconnected, request)
	switch {
	case h.state == Down:
		h.fails++
	case len(h.unconnected) < failureThreshold:
		return
	default:
		h.fails = 0
	}
	h.backOff(Down, now.Add(work.Backoff{Min: minDownBackoff, Max: maxDownBackoff}.Ceiling(h.fails)), &cache.Error{Reason: err.Reason, Source: err.Source, Text: err.Text})
	h.set.markChanged(h.name)
}

// include adds a request to those that have failed.
func addFailure(failed []string, request string) []string {
	if len(failed) == failureThreshold || slices.Contains(failed, request) {
		return failed
	}
	return append(failed, request)
}

// Unreachable is Failed for a request that has no name and got no connection.
func (h *Host) Unreachable(began time.Time, err *cache.Error) {
	h.Failed(began.String(), began, false, err)
}

// Dropped notes that nothing was learned of the host by a request.
func (h *Host) Dropped() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.probing = false
}

// become goes into a state. The lock is held.
func (h *Host) backOff(state State, until time.Time, err *cache.Error) {
	if h.state != state {
		h.set.log.Warn("backing off from upstream host", "upstream", h.name, "state", state.String(),
			"duration_ms", time.Until(until).Milliseconds(), "err", err)
	}
	h.state, h.until, h.err = state, until, err
	h.drainTokens = h.drainTokens || state == Held
}

// learn takes over what another process knew at that time.
func (h *Host) learn(at time.Time, hold Hold) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	until := at.Add(min(hold.Left, maxRetryAfter))
	switch {
	case hold.State == OK && h.state == Down:
		h.until = now // by one request
	case hold.Error == nil:
	case hold.State == Held && until.After(now) && (h.state != Held || until.After(h.until)):
		h.recordError(now, hold.Error.Text)
		h.backOff(Held, until, &cache.Error{Reason: cache.Busy, Source: h.name, Text: hold.Error.Text})
	case hold.State == Down && h.state == OK && now.Sub(h.lastResponse) > recentResponse && until.After(now):
		h.recordError(now, hold.Error.Error())
		h.backOff(Down, now.Add(min(until.Sub(now), peerDownTTL)), hold.Error)
	}
}

// current returns what other processes are told.
func (h *Host) current() Hold {
	h.mu.Lock()
	defer h.mu.Unlock()
	left := max(time.Until(h.until), 0)
	if h.state == OK || h.state == Held && left == 0 {
		return Hold{Host: h.name}
	}
	return Hold{Host: h.name, State: h.state, Left: left, Error: h.err}
}

// isIdle reports whether nothing would be lost with it.
func (h *Host) isIdle() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.kind != Proxy && !h.until.After(time.Now()) && h.gate.Idle()
}

// note keeps what was wrong. The lock is held.
func (h *Host) recordError(now time.Time, text string) { h.lastError, h.lastErrorTime = text, now }

// fading returns the rate now. The lock is held.
func (h *Host) decayedRate(now time.Time) float64 {
	return h.rate * math.Exp(-now.Sub(h.lastRequest).Seconds()/rateWindow.Seconds())
}
