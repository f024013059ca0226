package polite

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/internal/cluster/outcomes"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/node/internal/gate"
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
func (h *Host) requestUntil(deadline time.Time, large bool, o call.Options) *Request {
	if deadline.IsZero() {
		deadline = time.Now()
	}
	return &Request{host: h, large: large, options: o, deadline: deadline}
}

// EnterWith waits for a concurrency slot. Like TurnWith, it fails immediately if the host's backoff forbids
// the request; a prefetch fails during any backoff. It also fails if the host has stopped responding during
// the wait. The caller must call leave when it has finished with the response body. Calling leave again has no effect.
func (h *Host) EnterWith(ctx context.Context, large bool, deadline time.Time, o call.Options) (leave func(), err error) {
	return h.requestUntil(deadline, large, o).enter(ctx)
}

// TurnWith waits until throttling and the rate limit allow a request, or until ctx is done. It returns
// a Busy error if the wait would outlast deadline or a prefetch is refused. If the host is down and
// no probe is due, it returns the last connection error. Both are *cacheapi.Error values.
//
// The requests of a node's or gateway's clients take turns for the rate limit, however long that takes.
// For them, deadline limits only the wait for a host that is throttled.
func (h *Host) TurnWith(ctx context.Context, deadline time.Time, o call.Options) error {
	return h.requestUntil(deadline, false, o).awaitTurn(ctx)
}

// PassWith is like TurnWith for a request that was already counted against another host's rate limit, such
// as a redirect from a module proxy to an object store. The caller need not report the outcome.
func (h *Host) PassWith(ctx context.Context, deadline time.Time, o call.Options) error {
	for r := h.requestUntil(deadline, false, o); ; {
		if err := r.awaitBackoff(ctx, h); err != nil || h.begin(false) {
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
	err = r.backoffError(h, start)
	h.mu.Unlock()
	if err != nil {
		return nil, err
	}
	defer h.timeWait("requests", o)()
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
		h.prefetches.last = time.Now()
	}
	return sync.OnceFunc(leave), nil
}

func (h *Host) acquireSlot(ctx context.Context, large bool, o call.Options) (leave func(), err error) {
	leaveHost, err := h.queue.slots.Enter(ctx, large, o)
	if err != nil || h.queue.kind() == Proxy {
		return leaveHost, err
	}
	leaveProcess, err := h.set.repositories.Enter(ctx, false, call.Options{Group: h.name})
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
// then keeps EnterWith from failing them, if the host is healthy and only some of its files hang.
func (h *Host) IsStalling() bool {
	const suspicion = stalledAfter / 2
	longestWait := h.queue.slots.Load().LongestWait
	return longestWait >= suspicion && time.Since(h.reach().Responded) >= suspicion
}

// awaitTurn waits until throttling and the rate limit allow an attempt.
func (r *Request) awaitTurn(ctx context.Context) error {
	defer r.host.timeWait("rate", r.options)()
	for {
		if err := r.awaitBackoff(ctx, r.host); err != nil {
			return err
		}
		start := time.Now()
		if err := r.awaitToken(ctx); err != nil {
			return err
		}
		if r.host.begin(true) {
			return nil
		}
		if !r.deadline.IsZero() {
			r.deadline = r.deadline.Add(time.Since(start))
		}
	}
}

// backoffError returns an error if the backoff of h rules r out. h.mu must be held.
func (r *Request) backoffError(h *Host, now time.Time) error {
	reach, prefetch := h.reach(), r.options.IsPrefetch()
	mustNotTry := prefetch || reach.RetryAt.After(now) || reach.Trying
	switch {
	case h.throttling.isPaused(now) && !r.waitsFor(&h.throttling, now):
		return h.throttling.errorAt(now)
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

// awaitBackoff waits until h is not paused. See also briefOutage.
func (r *Request) awaitBackoff(ctx context.Context, h *Host) error {
	for {
		h.mu.Lock()
		now, reach := time.Now(), h.reach()
		err := r.backoffError(h, now)
		pause, untilHopeless := h.throttling.until.Sub(now), maxThrottleWait-now.Sub(h.throttling.since)
		h.mu.Unlock()
		mayRecover := reach.Down != nil && now.Sub(reach.DownSince) < briefOutage
		switch {
		case err != nil && mayRecover && !r.options.IsPrefetch() && queuing.From(ctx).QueueTime() >= longWait:
			err = work.Sleep(ctx, outagePollInterval)
		case err != nil, pause <= 0:
			return err
		case untilHopeless > 0:
			err = sleepQueued(ctx, min(pause, untilHopeless))
		default:
			err = sleepQueued(ctx, pause)
		}
		if err != nil {
			return context.Cause(ctx)
		}
	}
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
		takesTurns := op != nil && !prefetch && !o.Probe
		if takesTurns && leave == nil {
			var err error
			if leave, err = h.queue.tokens.Enter(ctx, false, call.Options{}); err != nil {
				return context.Cause(ctx)
			}
		}
		if h.current().Left > 0 {
			return nil
		}
		now := time.Now()
		wait, ok := h.queue.pace(now, prefetch)
		isLate := !deadline.IsZero() && now.Add(wait).After(deadline)
		switch {
		case !ok:
			return h.prefetchLimitError()
		case wait == 0:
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
	case r.options.Probe:
		return time.Now()
	case r.options.IsPrefetch():
		return time.Now().Add(maxPrefetchWait)
	}
	return time.Time{}
}

// begin counts a request that is about to be sent. It reports false if a backoff forbids that. If the
// caller reports the outcome, the request is the probe of a host that is down.
func (h *Host) begin(reportsOutcome bool) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	if immediate := (Request{deadline: now}); immediate.backoffError(h, now) != nil {
		return false
	}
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
