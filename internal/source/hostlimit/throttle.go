package hostlimit

import (
	"maps"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/outcomes"
	"github.com/ringmod/ringmod/internal/source/retryafter"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/work"
)

// This file decides whether a refusal holds back one module or pauses its whole account.

const (
	// maxThrottleWait is how long requests wait for a host that accepts none of them.
	maxThrottleWait = 5 * time.Minute
	// maxRefusals ends a request that a host keeps refusing for that long while it accepts others.
	maxRefusals = 10
	// maxPause limits one pause. The delay was named for other modules, so the host is tried again after it.
	maxPause = time.Minute
	// briefPause is a delay for which even a request waits that the cache could answer without the host.
	briefPause = 3 * time.Second
	// quietPeriod is the time after a pause at which a host that has not refused again starts afresh.
	quietPeriod = time.Minute
	// maxHeldModules limits the holds of one account. Beyond it, a refusal pauses the account.
	maxHeldModules = 16 << 10
)

// throttleBackoff applies if the host names no delay.
var throttleBackoff = work.Backoff{Min: time.Second, Max: 15 * time.Second}

// refusal is a response by which a host throttles a request.
type refusal struct {
	text     string        // must not name a module, because other requests may fail with it
	delay    time.Duration // zero if the host names none
	sent     time.Time
	account  string
	group    string    // the module or repository; if empty, the refusal is for all
	previous time.Time // when the request was last refused; zero if it was not
}

// Refused records a throttling response with the given text, and returns the resulting delay. If
// hasDelay is set, the delay is d, capped at one hour. Otherwise it is an exponential backoff.
// Other requests fail with the text, so it must not name a module.
//
// It pauses the whole host. [Request.Refused] can tell that only one module is refused.
func (h *Host) Refused(d time.Duration, hasDelay bool, text string) time.Duration {
	r := refusal{text: text, sent: time.Now()}
	if hasDelay {
		r.delay = d
	}
	return h.refuse(r)
}

// refuse records r, and returns the delay that it causes for its request.
func (h *Host) refuse(r refusal) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	now, a := time.Now(), h.account(r.account)
	h.record().Responded()
	h.noteRefusal(r)
	a.expire(now)
	r.delay = min(r.delay, retryafter.Max)
	defer a.noteRefused(r, now)
	if r.delay > 0 {
		h.refuseFor(a, r, now)
		return r.delay
	}
	// Refusals of one repository say little about the others, so only its own requests back off further.
	isRepeat := !r.previous.IsZero()
	sameResource := isRepeat || (r.group != "" && r.group == a.refused.group)
	delay := throttleBackoff.Min
	switch {
	case a.isPaused(now), r.sent.Before(a.began): // the same burst
		return max(a.until.Sub(now), 0)
	case isRepeat && a.lastAcceptedSent.After(r.previous): // the host accepts others; see Request.Requeue
		return delay
	case !sameResource:
		delay = throttleBackoff.Ceiling(a.pauses)
	}
	h.pause(a, now, now.Add(delay), r.text, !sameResource)
	h.set.markChanged(h.name)
	return delay
}

// refuseFor applies a refusal that names a delay. h.mu must be held.
func (h *Host) refuseFor(a *account, r refusal, now time.Time) {
	until := now.Add(r.delay)
	if r.group != "" {
		isHeld := a.hold(r.group, now, until, &cacheapi.Error{Reason: cacheapi.Busy, Source: h.name, Text: r.text, ModuleOnly: true})
		isSecond := a.refused.group != "" && !outcomes.AreRelated(a.refused.group, r.group)
		if isHeld && !isSecond {
			return
		}
		began := now
		if a.isPaused(now) {
			began = a.began
		}
		if end := began.Add(maxPause); until.After(end) {
			until = end
		}
	}
	a.named = now.Add(r.delay)
	if until.After(a.until) {
		h.pause(a, now, until, r.text, r.previous.IsZero())
		h.set.markChanged(h.name)
	}
}

// noteRefusal names the refused module for the operator. h.mu must be held.
func (h *Host) noteRefusal(r refusal) {
	if r.group == "" {
		h.record().NoteError(r.text)
		return
	}
	text := r.group + ": " + r.text
	if r.delay > 0 {
		text += ", for " + textfmt.Duration(min(r.delay, retryafter.Max))
	}
	h.record().NoteError(text)
	h.refusalLogs.Do(func() {
		h.set.log.Warn("upstream host is rate limiting a request", "upstream", h.name, "module", r.group, "duration_ms", r.delay.Milliseconds(), "err", r.text)
	})
}

// pause holds a's requests back until the given time. If counts is set, a new pause lengthens the next. h.mu must be held.
func (h *Host) pause(a *account, now, until time.Time, text string, counts bool) {
	cause := &cacheapi.Error{Reason: cacheapi.Busy, Source: h.name, Text: text}
	if a.cause == nil {
		h.logBackoff(Held, until, cause)
	}
	if a.prefetches.ban(now) {
		h.set.log.Warn("not prefetching from a host that limits requests: lower --host-requests or --host-rate",
			"upstream", h.name, "duration_ms", a.prefetches.until.Sub(now).Milliseconds())
	}
	if !a.isPaused(now) {
		a.began = now
		if counts {
			a.pauses++
		}
	}
	a.cause, a.until = cause, until
	if a.isLong(now) {
		for r, w := range h.waiting {
			if r.options.Account == a.name {
				w.op.MarkThrottled(h.name)
			}
		}
	}
}

// moduleHold keeps a node from requesting a module before the time that its host has named.
type moduleHold struct {
	cause *cacheapi.Error
	since time.Time // the module has been refused from then on
	until time.Time
	// isOverload means that the wide limits may have caused the refusal. The hold then ends early if the host accepts others.
	isOverload bool
}

// holdForOverload is like hold, for a refusal under the wide limits.
func (a *account) holdForOverload(group string, now time.Time, delay time.Duration, cause *cacheapi.Error) {
	if old, isHeld := a.holdOf(group, now); isHeld && !old.isOverload {
		return
	}
	if a.hasRoomToHold(group, now) {
		a.holds[group] = moduleHold{cause: cause, since: now, until: now.Add(min(delay, maxPause)), isOverload: true}
	}
}

// hold holds a module's requests back until the given time. It reports false if there are too many holds.
func (a *account) hold(group string, now, until time.Time, cause *cacheapi.Error) bool {
	if !a.hasRoomToHold(group, now) {
		return false
	}
	old, exists := a.holds[group]
	next := moduleHold{cause: cause, since: now, until: until}
	if exists && now.Sub(old.until) < quietPeriod {
		next.since = old.since
	}
	if _, isHeld := a.holdOf(group, now); isHeld && old.until.After(until) {
		next.until = old.until
	}
	a.holds[group] = next
	return true
}

// hasRoomToHold reports whether a hold of group stays within maxHeldModules, after dropping old holds if necessary.
func (a *account) hasRoomToHold(group string, now time.Time) bool {
	if len(a.holds) >= maxHeldModules {
		a.dropHolds(now)
	}
	_, exists := a.holds[group]
	return exists || len(a.holds) < maxHeldModules
}

// dropHolds forgets the holds that ended long ago.
func (a *account) dropHolds(now time.Time) {
	maps.DeleteFunc(a.holds, func(_ string, hold moduleHold) bool { return now.Sub(hold.until) >= quietPeriod })
}
