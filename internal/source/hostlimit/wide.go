package hostlimit

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

// This file lets the requests for which clients wait exceed a proxy's default limits. Without a cache, the clients
// would have sent them anyway.
//
// Such a request waits for a slot like any other, and then gives it up while it is open. A zip does so only while
// its header is overdue, so that no more bodies than before share a slow link.

const (
	// The wide limits are these multiples of the default ones.
	wideSlotsFactor, wideRateFactor = 8, 4
	// overdueAfter is how long a zip keeps its slot while it waits for its header.
	overdueAfter = 100 * time.Millisecond
	// quickZipLifetime is how long a quick zip shows that the link has room. See ticket.complete.
	// Without that evidence, all zips of a burst would be sent before the first had filled a slow link.
	quickZipLifetime = 10 * time.Second
	// narrowFor is how long a host keeps the default limits after it has failed beyond them.
	narrowFor = 6 * time.Hour
)

// wideLimit is the state of a queue's wide limits.
type wideLimit struct {
	mu       sync.Mutex
	open     int              // requests with a ticket
	excess   map[*ticket]bool // those that have given up their slots
	limiter  *rate.Limiter    // of the requests beyond the default rate; nil until the first
	exceeded time.Time        // when a default limit was last exceeded
	quickZip time.Time        // see quickZipLifetime

	narrowUntil atomic.Pointer[time.Time] // written with mu held
}

// isNarrow reports whether the host has failed beyond the default limits within narrowFor. It does not need w.mu.
func (w *wideLimit) isNarrow() bool {
	until := w.narrowUntil.Load()
	return until != nil && time.Now().Before(*until)
}

// ticket is an open request of a queue with wide limits. wideLimit.mu guards the fields that change.
type ticket struct {
	q      *queue
	client queuing.Client
	group  string
	large  bool

	leave    func() // releases its slot; nil while it is in excess, and after close
	attempt  int    // changes when an attempt no longer waits for its header
	sent     time.Time
	received time.Time // the header
}

// hasWideLimits reports whether q is for a proxy whose limits are all defaults.
func (q *queue) hasWideLimits() bool {
	cfg := &q.set.cfg
	return q.kind() == Proxy && cfg.WideLimit > 0 && cfg.Rate <= 0 && cfg.AtOnce <= 0 && q.limits == Limits{}
}

// newTicket takes over the slot of r, which leave releases.
func (q *queue) newTicket(ctx context.Context, r *Request, leave func()) *ticket {
	q.wide.mu.Lock()
	defer q.wide.mu.Unlock()
	q.wide.open++
	return &ticket{q: q, client: queuing.From(ctx).Client(), group: r.options.Group, large: r.large, leave: leave}
}

// noteExcess records whether more requests are open than the default limit allows. q.wide.mu must be held.
func (q *queue) noteExcess() (slots int) {
	slots, _ = q.set.cfg.slots(Proxy, q.limits)
	if q.wide.open > slots {
		q.wide.exceeded = time.Now()
	}
	return slots
}

// send begins an attempt. isAwaited reports whether a client waits for it.
func (t *ticket) send(isAwaited func() bool) {
	w := &t.q.wide
	w.mu.Lock()
	t.attempt++
	t.sent, t.received = time.Now(), time.Time{}
	attempt := t.attempt
	w.mu.Unlock()
	giveUp := func() {
		if isAwaited() {
			t.giveUpSlot(attempt)
		}
	}
	if t.large {
		time.AfterFunc(overdueAfter, giveUp)
	} else {
		giveUp()
	}
}

// giveUpSlot lets another request have the slot of t, if the attempt still waits and the wide limit has room.
func (t *ticket) giveUpSlot(attempt int) {
	q, w := t.q, &t.q.wide
	w.mu.Lock()
	defer w.mu.Unlock()
	slots := q.noteExcess()
	room := min(wideSlotsFactor*slots, q.set.cfg.WideLimit) - slots
	mayFillLink := t.large && time.Since(w.quickZip) > quickZipLifetime
	if t.attempt != attempt || t.leave == nil || len(w.excess) >= room || mayFillLink || w.isNarrow() {
		return
	}
	if w.excess == nil {
		w.excess = map[*ticket]bool{}
	}
	w.excess[t] = true
	t.leave()
	t.leave = nil
}

// reclaimSlot makes t count against the default limit again, even if that is full. wideLimit.mu must be held.
func (t *ticket) reclaimSlot() {
	if w := &t.q.wide; w.excess[t] {
		delete(w.excess, t)
		t.leave = t.q.slots.Occupy(t.client, t.large, t.group)
	}
}

// receive records the header of a response.
func (t *ticket) receive() {
	t.q.wide.mu.Lock()
	defer t.q.wide.mu.Unlock()
	t.attempt++
	t.received = time.Now()
	if t.large {
		t.reclaimSlot()
	}
}

// complete records the end of a response's body. A zip is quick if the link could have carried one for every slot
// of the wide limit while it waited for its header.
func (t *ticket) complete() {
	t.q.wide.mu.Lock()
	defer t.q.wide.mu.Unlock()
	slots, _ := t.q.set.cfg.slots(Proxy, t.q.limits)
	if t.large && time.Duration(wideSlotsFactor*slots)*time.Since(t.received) < t.received.Sub(t.sent) {
		t.q.wide.quickZip = time.Now()
	}
}

// close ends the request. It must be called once.
func (t *ticket) close() {
	w := &t.q.wide
	w.mu.Lock()
	defer w.mu.Unlock()
	t.q.noteExcess()
	w.open--
	delete(w.excess, t)
	if t.leave != nil {
		t.leave()
		t.leave = nil
	}
}

// takeWideToken reports whether a request may be sent although the default rate is used up.
func (q *queue) takeWideToken(now time.Time) bool {
	perSecond, _ := q.set.cfg.rate(Proxy, q.limits)
	w := &q.wide
	w.mu.Lock()
	defer w.mu.Unlock()
	w.limiter = withRate(w.limiter, now, (wideRateFactor-1)*perSecond)
	if w.isNarrow() || !w.limiter.AllowN(now, 1) {
		return false
	}
	w.exceeded = now
	return true
}

// stepDown ends the wide limits if they have been used since t began its attempt at the given time, and reports whether they have.
func (t *ticket) stepDown(began time.Time) (exceeded, isFirst bool) {
	w := &t.q.wide
	w.mu.Lock()
	defer w.mu.Unlock()
	t.q.noteExcess()
	if w.exceeded.Before(began) {
		return false, false
	}
	isFirst = !w.isNarrow()
	w.narrowUntil.Store(new(time.Now().Add(narrowFor)))
	for other := range w.excess { // so that nothing is sent until the host has no more than the default
		other.reclaimSlot()
	}
	return true, isFirst
}

// inExcess returns the number of open requests that have no slot.
func (q *queue) inExcess() int {
	q.wide.mu.Lock()
	defer q.wide.mu.Unlock()
	return len(q.wide.excess)
}

// Overloaded reports whether the wide limits may have caused the failure of the last attempt. If so, the host returns
// to the default limits, and the caller may call Leave and try again instead of reporting the failure. A delay that
// the host has named holds back only r's module. The text must not name a module.
func (r *Request) Overloaded(delay time.Duration, text string) bool {
	if r.ticket == nil {
		return false
	}
	exceeded, isFirst := r.ticket.stepDown(r.paced)
	h := r.host
	if isFirst {
		h.set.log.Info("upstream host failed under a burst, returning to the default limits", "upstream", h.name, "duration_ms", narrowFor.Milliseconds(), "err", text)
	}
	if exceeded && delay > 0 && r.options.Group != "" {
		h.mu.Lock()
		defer h.mu.Unlock()
		cause := &cacheapi.Error{Reason: cacheapi.Busy, Source: h.name, Text: text, ModuleOnly: true}
		h.account(r.options.Account).holdForOverload(r.options.Group, time.Now(), delay, cause)
	}
	return exceeded
}

// WasOvertaken reports whether the host has responded to a request that was sent no earlier than the last attempt of r.
func (r *Request) WasOvertaken() bool {
	r.host.mu.Lock()
	defer r.host.mu.Unlock()
	return !r.host.account(r.options.Account).lastAcceptedSent.Before(r.sent)
}

// Completed records that the body of the response has been read to its end.
func (r *Request) Completed() {
	if r.ticket != nil {
		r.ticket.complete()
	}
}

// isAwaited reports whether a gateway's client waits for r.
func (r *Request) isAwaited(ctx context.Context) bool {
	return !r.options.IsPrefetch() && queuing.From(ctx).IsAwaited(true)
}
