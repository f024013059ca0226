package polite

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/node/internal/gate"
)

const (
	// stalledAfter is how long requests stay queued for a proxy whose requests fail without any response.
	stalledAfter = time.Minute
	// A request that has been queued for longWait waits until a host has been down for briefOutage.
	// Otherwise a restart of the host would fail the whole queue.
	longWait, briefOutage = time.Second, 20 * time.Second
	outagePollInterval    = 250 * time.Millisecond
)

// EnterWith waits for a concurrency slot. Like TurnWith, it fails immediately if the host's backoff forbids
// the request; a prefetch fails during any backoff. It also fails if the host has stopped responding during
// the wait. The caller must call leave when it has finished with the response body. Calling leave again has no effect.
func (h *Host) EnterWith(ctx context.Context, large bool, deadline time.Time, o call.Options) (leave func(), err error) {
	if !work.Await(ctx, h.set.ready) {
		return nil, ctx.Err()
	}
	start := time.Now()
	h.mu.Lock()
	err = h.backoffError(start, deadline, o.IsPrefetch())
	h.mu.Unlock()
	if err != nil {
		return nil, err
	}
	defer h.timeWait("requests", o)()
	leave, err = h.acquireSlot(ctx, large, o)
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
	reach := h.reach()
	isStalled := h.queue.kind() == Proxy && reach.Failures > 0 && time.Since(reach.Responded) >= stalledAfter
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

// TurnWith waits until throttling and the rate limit allow a request, or until ctx is done. It returns
// a Busy error if the wait would outlast deadline or a prefetch is refused. If the host is down and
// no probe is due, it returns the last connection error. Both are *cacheapi.Error values.
//
// The requests of a node's or gateway's clients take turns for the rate limit, however long that takes.
// For them, deadline limits only the wait for a host that is throttled.
func (h *Host) TurnWith(ctx context.Context, deadline time.Time, o call.Options) error {
	defer h.timeWait("rate", o)()
	for {
		if err := h.awaitBackoff(ctx, deadline, o); err != nil {
			return err
		}
		start := time.Now()
		if err := h.awaitToken(ctx, deadline, o); err != nil {
			return err
		}
		if h.begin(true) {
			return nil
		}
		deadline = deadline.Add(time.Since(start))
	}
}

// PassWith is like TurnWith for a request that was already counted against another host's rate limit, such
// as a redirect from a module proxy to an object store. The caller need not report the outcome.
func (h *Host) PassWith(ctx context.Context, deadline time.Time, o call.Options) error {
	for {
		if err := h.awaitBackoff(ctx, deadline, o); err != nil || h.begin(false) {
			return err
		}
	}
}

// awaitBackoff waits until the host is not throttled. See also briefOutage.
func (h *Host) awaitBackoff(ctx context.Context, deadline time.Time, o call.Options) error {
	for {
		h.mu.Lock()
		now := time.Now()
		wait, err := h.until.Sub(now), h.backoffError(now, deadline, o.IsPrefetch())
		reach := h.reach()
		mayRecover := reach.Down != nil && now.Sub(reach.DownSince) < briefOutage
		h.mu.Unlock()
		if err != nil && mayRecover && !o.IsPrefetch() && queuing.From(ctx).QueueTime() >= longWait {
			wait, err = outagePollInterval, nil
		}
		if err != nil || wait <= 0 {
			return err
		}
		if work.Sleep(ctx, wait) != nil {
			return context.Cause(ctx)
		}
	}
}

// awaitToken waits until the rate limit allows a request, or until a backoff has begun.
func (h *Host) awaitToken(ctx context.Context, deadline time.Time, o call.Options) error {
	op := queuing.From(ctx)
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
		switch {
		case !ok:
			return h.prefetchLimitError()
		case wait == 0:
			return nil
		case !takesTurns && now.Add(wait).After(deadline):
			return h.rateError(wait)
		}
		waiting, stop := o.UntilClientWaits(ctx)
		op.BeginWait()
		_ = work.Sleep(waiting, wait)
		op.EndWait()
		stop()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
}

// begin counts a request that is about to be sent. It reports false if a backoff forbids that. If the
// caller reports the outcome, the request is the probe of a host that is down.
func (h *Host) begin(reportsOutcome bool) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	if h.backoffError(now, now, false) != nil {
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
