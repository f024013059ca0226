package hostlimit

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/source/outcomes"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/gate"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

const (
	// stalledAfter is how long requests stay queued for a host whose requests fail without any response.
	stalledAfter = time.Minute
	// A request that has been queued for longWait waits until a host has been down for briefOutage.
	// Otherwise a restart of the host would fail the whole queue.
	longWait, briefOutage = time.Second, 20 * time.Second
	outagePollInterval    = 250 * time.Millisecond
)

// requestUntil returns a Request that waits for no pause that outlasts the deadline.
func (h *Host) requestUntil(deadline time.Time, large bool, o cacheapi.Options) *Request {
	if deadline.IsZero() {
		deadline = time.Now()
	}
	return &Request{host: h, large: large, options: o, deadline: deadline}
}

// Enter waits for a concurrency slot. Like Turn, it fails immediately if the host's backoff forbids
// the request; a prefetch fails during any backoff. It also fails if the host has stopped responding during
// the wait. The caller must call leave when it has finished with the response body. Calling leave again has no effect.
func (h *Host) Enter(ctx context.Context, large bool, deadline time.Time, o cacheapi.Options) (leave func(), err error) {
	return h.requestUntil(deadline, large, o).enter(ctx)
}

// Turn waits until throttling and the rate limit allow a request, or until ctx is done. It returns
// a Busy error if the wait would outlast deadline or a prefetch is refused. If the host is down and
// no probe is due, it returns the last connection error. Both are *cacheapi.Error values.
//
// The requests of a node's or gateway's clients take turns for the rate limit, however long that takes.
// For them, deadline limits only the wait for a host that is throttled.
func (h *Host) Turn(ctx context.Context, deadline time.Time, o cacheapi.Options) error {
	return h.requestUntil(deadline, false, o).awaitTurn(ctx, false)
}

// Pass is like Turn for a request that was already counted against another host's rate limit, such
// as a redirect from a module proxy to an object store. The caller need not report the outcome.
func (h *Host) Pass(ctx context.Context, deadline time.Time, o cacheapi.Options) error {
	for r := h.requestUntil(deadline, false, o); ; {
		if err := r.awaitBackoff(ctx, h); err != nil || r.begin(ctx, false) {
			return err
		}
	}
}

func (r *Request) enter(ctx context.Context) (leave func(), err error) {
	h, o := r.host, r.options
	if !work.Await(ctx, h.set.ready) {
		return nil, ctx.Err()
	}
	start := time.Now()
	h.mu.Lock()
	err = r.backoffError(ctx, h, start)
	h.mu.Unlock()
	if err != nil {
		return nil, err
	}
	if !o.IsPrefetch() {
		defer func() { h.observeWait("requests", time.Since(start)) }()
	}
	leave, err = h.acquireSlot(ctx, r.large, o)
	if errors.Is(err, gate.ErrNoPrefetchSlots) {
		return nil, h.prefetchLimitError()
	}
	if err != nil {
		return nil, err
	}
	if err := h.stallError(start); err != nil {
		leave()
		return nil, err
	}
	if o.IsPrefetch() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.account(o.Account).prefetches.last = time.Now()
	}
	return sync.OnceFunc(leave), nil
}

func (h *Host) acquireSlot(ctx context.Context, large bool, o cacheapi.Options) (leave func(), err error) {
	leaveHost, err := h.queue.slots.Enter(ctx, large, o)
	if err != nil || h.queue.kind() == Proxy {
		return leaveHost, err
	}
	leaveProcess, err := h.set.repositories.Enter(ctx, false, cacheapi.Options{Group: h.name})
	if err != nil {
		leaveHost()
		return nil, err
	}
	return func() {
		leaveProcess()
		leaveHost()
	}, nil
}

// stallError returns an error if the queue has long advanced only because requests timed out. Otherwise the
// last of a thousand requests to a hanging host would wait for the timeouts of all others.
func (h *Host) stallError(queued time.Time) error {
	reach, evidence := h.reach(), 1 // a probe has shown that not just one file hangs; see IsStalling
	if h.queue.kind() == Repository {
		evidence = outcomes.FailureThreshold
	}
	isStalled := reach.Failures >= evidence && time.Since(reach.Responded) >= stalledAfter
	if !isStalled || time.Since(queued) < stalledAfter {
		return nil
	}
	return &cacheapi.Error{Reason: cacheapi.Slow, Source: h.name, Err: ErrLeftAlone, Text: "the host did not respond to the requests that were queued before this one"}
}

// IsStalling reports whether requests are queued for a host that has not responded for a while. A probe
// then keeps Enter from failing them, if the host is healthy and only some of its files hang.
func (h *Host) IsStalling() bool {
	const suspicion = stalledAfter / 2
	longestWait := h.queue.slots.Load().LongestWait
	return longestWait >= suspicion && time.Since(h.reach().Responded) >= suspicion
}

// awaitTurn waits until throttling and the rate limit allow an attempt and, if needsSlot is set, until r has a slot.
func (r *Request) awaitTurn(ctx context.Context, needsSlot bool) (err error) {
	began, slotWait := time.Now(), time.Duration(0)
	if !r.options.IsPrefetch() {
		defer func() { r.host.observeWait("rate", time.Since(began)-slotWait) }()
	}
	for {
		if err := r.awaitBackoff(ctx, r.host); err != nil {
			return err
		}
		start := time.Now()
		if needsSlot && r.leave == nil {
			r.leave, err = r.enter(ctx)
			slotWait += time.Since(start)
			if err != nil {
				return err
			}
			if q := r.host.queue; q.hasWideLimits() {
				r.ticket = q.newTicket(ctx, r, r.leave)
				r.leave = r.ticket.close
			}
			continue
		}
		if err := r.awaitResumption(ctx); err != nil {
			return err
		}
		if err := r.awaitToken(ctx); err != nil {
			return err
		}
		if r.begin(ctx, true) {
			return nil
		}
		if !r.deadline.IsZero() {
			r.deadline = r.deadline.Add(time.Since(start))
		}
	}
}

// awaitResumption waits for r's turn among the first requests after a pause. Clients take turns.
func (r *Request) awaitResumption(ctx context.Context) error {
	h := r.host
	h.mu.Lock()
	a := h.account(r.options.Account)
	isResuming := a.isResuming(time.Now())
	h.mu.Unlock()
	if !isResuming || !r.options.May(purpose.Queue) {
		return nil
	}
	leave, err := a.resuming.Enter(ctx, false, cacheapi.Options{})
	if err != nil {
		return context.Cause(ctx)
	}
	defer leave()
	for {
		share := h.set.cfg.share()
		h.mu.Lock()
		wait := a.resume(time.Now(), share)
		h.mu.Unlock()
		if wait == 0 {
			return nil
		}
		if sleepQueued(ctx, wait) != nil {
			return context.Cause(ctx)
		}
	}
}

// backoffError returns an error if the backoff of h rules r out. h.mu must be held.
func (r *Request) backoffError(ctx context.Context, h *Host, now time.Time) error {
	reach, prefetch, a := h.reach(), r.options.IsPrefetch(), h.account(r.options.Account)
	hold, isHeld := a.holdOf(r.options.Group, now)
	mustNotTry := prefetch || reach.RetryAt.After(now) || reach.Trying
	switch {
	case a.isPaused(now) && !r.waitsFor(a, now):
		return a.errorAt(now)
	case isHeld && !r.waitsForHold(ctx, a, hold, now):
		return hold.errorAt(now)
	case reach.Down != nil && mustNotTry:
		e := *reach.Down
		e.RetryAfter, e.Err = max(reach.RetryAt.Sub(now), outcomes.MinBackoff), ErrLeftAlone
		e.Text += fmt.Sprintf(" (last failed %s ago, not retried yet)", now.Sub(reach.LastErrorAt).Round(time.Second))
		if prefetch {
			e.Reason = cacheapi.Busy
		}
		return &e
	case prefetch && now.Before(a.prefetches.until):
		return &cacheapi.Error{Reason: cacheapi.Busy, Err: ErrLeftAlone, Text: h.name + " has recently throttled prefetches"}
	}
	return nil
}

// awaitBackoff waits until h neither pauses nor holds r. Meanwhile r has no slot, which other accounts and
// modules can use. See also briefOutage.
func (r *Request) awaitBackoff(ctx context.Context, h *Host) error {
	for {
		h.mu.Lock()
		now, reach := time.Now(), h.reach()
		err := r.backoffError(ctx, h, now)
		wait, isLong := r.nextWait(h.account(r.options.Account), now)
		h.mu.Unlock()
		mayRecover := reach.Down != nil && now.Sub(reach.DownSince) < briefOutage
		awaitsRecovery := err != nil && mayRecover && !r.options.IsPrefetch() && queuing.From(ctx).QueueTime() >= longWait
		switch {
		case awaitsRecovery && r.options.SkipThrottled: // the caller returns if no other source has the file
			down := *reach.Down
			down.Reason, down.Err = cacheapi.Busy, ErrLeftAlone
			return &down
		case awaitsRecovery:
			err = work.Sleep(ctx, outagePollInterval)
		case err != nil, wait <= 0:
			return err
		default:
			if isLong {
				queuing.From(ctx).MarkThrottled(h.name)
			}
			r.Leave()
			err = sleepQueued(ctx, wait)
		}
		if err != nil {
			return context.Cause(ctx)
		}
	}
}

// nextWait returns how long r waits for a pause or hold before it checks them again, and whether
// the cache should answer without the host meanwhile.
func (r *Request) nextWait(a *account, now time.Time) (wait time.Duration, isLong bool) {
	until, recheck := a.until, a.since.Add(maxThrottleWait)
	if hold, isHeld := a.holdOf(r.options.Group, now); isHeld {
		isLong = hold.until.Sub(hold.since) > briefPause
		if !a.isPaused(now) {
			until, recheck = hold.until, a.giveUpAt(hold)
			if hold.isOverload {
				recheck = now.Add(outagePollInterval)
			}
		}
	}
	if recheck.After(now) && recheck.Before(until) {
		until = recheck
	}
	return until.Sub(now), isLong
}

// awaitToken waits until the rate limit allows a request, or until a backoff has begun.
func (r *Request) awaitToken(ctx context.Context) error {
	h, o, op := r.host, r.options, queuing.From(ctx)
	deadline := r.tokenDeadline()
	var leave func() // set once it is this request's turn
	defer func() {
		if leave != nil {
			leave()
		}
	}()
	for {
		prefetch := o.IsPrefetch()
		takesTurns := op != nil && !prefetch && o.May(purpose.Queue)
		if takesTurns && leave == nil {
			var err error
			if leave, err = h.queue.tokens.Enter(ctx, false, cacheapi.Options{}); err != nil {
				return context.Cause(ctx)
			}
		}
		h.mu.Lock()
		mustWait := r.mustWait(ctx)
		h.mu.Unlock()
		if mustWait {
			return nil
		}
		now := time.Now()
		r.paced = now
		wait, ok := h.queue.pace(now, prefetch)
		isLate := !deadline.IsZero() && now.Add(wait).After(deadline)
		switch {
		case !ok:
			return h.prefetchLimitError()
		case wait == 0, r.ticket != nil && r.isAwaited(ctx) && h.queue.takeWideToken(now):
			return nil
		case isLate && !takesTurns:
			return h.rateError(wait)
		}
		waiting, stop := o.UntilClientWaits(ctx)
		_ = sleepQueued(waiting, wait)
		stop()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
}

// tokenDeadline returns when r stops waiting for the rate limit unless it is a client's, or zero.
func (r *Request) tokenDeadline() time.Time {
	switch {
	case !r.deadline.IsZero():
		return r.deadline
	case !r.options.May(purpose.Queue):
		return time.Now()
	case r.options.IsPrefetch():
		return time.Now().Add(maxPrefetchWait)
	}
	return time.Time{}
}

// mustWait reports whether a backoff forbids sending r now. The mutex of its host must be held.
func (r *Request) mustWait(ctx context.Context) bool {
	now := time.Now()
	immediate := Request{deadline: now, options: cacheapi.Options{Account: r.options.Account, Group: r.options.Group}}
	return immediate.backoffError(ctx, r.host, now) != nil
}

// begin counts r, which is about to be sent. It reports false if a backoff forbids that. If the
// caller reports the outcome, the request is the probe of a host that is down.
func (r *Request) begin(ctx context.Context, reportsOutcome bool) bool {
	h := r.host
	h.mu.Lock()
	defer h.mu.Unlock()
	if r.mustWait(ctx) {
		return false
	}
	now := time.Now()
	if reportsOutcome {
		h.record().Trying(true)
	}
	h.requests++
	h.rate = h.decayedRate(now) + 1/rateWindow.Seconds()
	h.lastRequest = now
	return true
}

func (h *Host) rateError(wait time.Duration) error {
	perSecond, _ := h.set.cfg.rate(h.queue.kind(), h.queue.limits)
	return &cacheapi.Error{
		Reason: cacheapi.Busy, Source: h.name, RetryAfter: wait,
		Text: fmt.Sprintf("the cluster's rate limit for this host is exceeded (%.3g requests per second)", perSecond/h.set.cfg.share()),
	}
}

// prefetchLimitError returns the error for a process whose limits are too low for any prefetch.
func (h *Host) prefetchLimitError() error {
	return &cacheapi.Error{Reason: cacheapi.Busy, Source: h.name, Text: "this node's share of the host's limits is too small for prefetching (--host-rate, --host-requests)"}
}
