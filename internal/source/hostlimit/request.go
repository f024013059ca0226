package hostlimit

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

// Request is the place of one request in the queue of a host. It is not safe for concurrent use.
//
// Each attempt calls Turn before it is sent. If a host throttles it, the caller reports that with Refused, calls
// Requeue and starts the next attempt. It reports any other response with Accepted and a failure to the Host, and
// finally calls Leave. Before it reports any failure of a proxy, it calls Overloaded.
type Request struct {
	host     *Host
	large    bool
	options  cacheapi.Options
	deadline time.Time // of waits for a pause; if zero, see account.isHopeless

	leave        func()    // nil while it has no slot
	ticket       *ticket   // nil unless it has a slot of a host with wide limits
	paced        time.Time // when the last attempt passed the rate limit
	sent         time.Time
	refusals     int
	firstRefusal time.Time
	lastRefusal  time.Time
}

// NewRequest returns a request to h that has no slot yet. Zips and git fetches are large.
func (h *Host) NewRequest(large bool, o cacheapi.Options) *Request {
	return &Request{host: h, large: large, options: o}
}

// Turn waits for a slot, unless r has one, and then until throttling and the rate limit allow an attempt.
// A probe takes no slot, because stalled requests may hold them all.
//
// The error is that of ctx, or a *cacheapi.Error if the host is down, has stopped responding, or is throttled
// for longer than r waits.
func (r *Request) Turn(ctx context.Context) (err error) {
	defer r.host.addWaiting(ctx, r)()
	err = r.awaitTurn(ctx, r.options.May(purpose.Queue))
	r.sent = time.Now()
	if err == nil && r.ticket != nil {
		r.ticket.send(func() bool { return r.isAwaited(ctx) })
	}
	return err
}

// Accepted records that a host has responded to the last attempt without throttling it. That host may be the
// target of a redirect.
func (r *Request) Accepted(by *Host) {
	if r.ticket != nil {
		r.ticket.receive()
	}
	by.accept(r.options, r.sent)
}

// Refused records that a host has throttled the last attempt, and returns how long r must wait. That host may
// be the target of a redirect. The delay is zero if it names none. The text must not name a module.
func (r *Request) Refused(by *Host, delay time.Duration, text string) time.Duration {
	previous := r.lastRefusal
	r.lastRefusal = time.Now()
	if r.refusals == 0 {
		r.firstRefusal = r.lastRefusal
	}
	r.refusals++
	return by.refuse(refusal{text: text, delay: delay, sent: r.sent, account: r.options.Account, group: r.options.Group, previous: previous})
}

// Requeue gives up the slot and waits until a host may accept r, so that r is behind the requests that were
// queued. After repeated refusals, it waits longer. It reports whether to try again, which requires a waiting client.
func (r *Request) Requeue(ctx context.Context, paused *Host) bool {
	r.Leave()
	isExhausted := r.refusals >= maxRefusals && time.Since(r.firstRefusal) >= maxThrottleWait
	if isExhausted || !r.mayWait() || !r.hasClient(ctx) {
		return false
	}
	defer paused.addWaiting(ctx, r)()
	if r.awaitBackoff(ctx, paused) != nil {
		return false
	}
	if r.refusals < 2 {
		return r.hasClient(ctx)
	}
	delay := throttleBackoff.Ceiling(r.refusals - 2)
	if time.Since(r.firstRefusal)+delay > briefPause {
		queuing.From(ctx).MarkThrottled(paused.name)
	}
	return sleepQueued(ctx, delay) == nil && r.hasClient(ctx)
}

// hasClient reports whether a client waits for r. One may have joined background work, or have left.
func (r *Request) hasClient(ctx context.Context) bool {
	return queuing.From(ctx).IsAwaited(!r.options.May(purpose.RetryThrottled))
}

// Leave releases the slot, if r has one.
func (r *Request) Leave() {
	if r.leave != nil {
		r.leave()
		r.leave, r.ticket = nil, nil
	}
}

// mayWait reports whether r waits for any pause at all.
func (r *Request) mayWait() bool {
	return r.options.May(purpose.WaitForThrottled) && !r.options.SkipThrottled
}

// waitsForHold reports whether r waits for the hold of its module.
func (r *Request) waitsForHold(ctx context.Context, a *account, hold moduleHold, now time.Time) bool {
	switch {
	case !r.mayWait():
		return false
	case !r.deadline.IsZero():
		return !hold.until.After(r.deadline)
	}
	return r.hasClient(ctx) && hold.until.Sub(now) <= maxThrottleWait && now.Before(a.giveUpAt(hold))
}

// waitsFor reports whether r waits for the current pause of a.
func (r *Request) waitsFor(a *account, now time.Time) bool {
	switch {
	case !r.mayWait():
		return false
	case !r.deadline.IsZero():
		return !a.until.After(r.deadline)
	}
	// The host may have been refusing only one repository, which no other request has tested.
	isWorthTrying := r.refusals == 0 && a.until.Sub(now) <= briefPause
	return isWorthTrying || !a.isHopeless(now)
}

// sleepQueued sleeps, while the operation of ctx counts as queued.
func sleepQueued(ctx context.Context, d time.Duration) error {
	op := queuing.From(ctx)
	op.BeginWait()
	defer op.EndWait()
	return work.Sleep(ctx, d)
}

// waiter describes a Request that waits for a host.
type waiter struct {
	op    *queuing.Op
	since time.Time
}

// addWaiting lists r among the requests that a pause of h delays, until remove is called.
func (h *Host) addWaiting(ctx context.Context, r *Request) (remove func()) {
	now, op := time.Now(), queuing.From(ctx)
	h.mu.Lock()
	defer h.mu.Unlock()
	if r.options.SkipThrottled || !r.options.May(purpose.Queue) {
		return func() {}
	}
	if h.waiting == nil {
		h.waiting = make(map[*Request]waiter)
	}
	h.waiting[r] = waiter{op, now}
	if h.account(r.options.Account).isLong(now) {
		op.MarkThrottled(h.name)
	}
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.waiting, r)
	}
}
