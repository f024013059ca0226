package hostlimit

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/outcomes"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/work/gate"
)

// resumeRate is the cluster's requests per second after a pause. It doubles each second, up to the limit.
const resumeRate = 4

// account is the part of a host's requests that one quota may cover: those with one --credentials entry, or all
// without one. Host.mu guards it.
type account struct {
	name string // see cacheapi.Options.Account

	cause        *cacheapi.Error // set from a pause until a normal response after it
	began, until time.Time       // of the last pause
	named        time.Time       // the end of the delay for which that pause stands
	since        time.Time       // the host has accepted nothing after this time
	pauses       int             // since then
	nextRequest  time.Time       // while requests resume
	resuming     *gate.Gate      // its only slot belongs to the request that is sent at that time; never changes

	holds   map[string]moduleHold // by module or repository
	refused lastRefusal           // zero once a later request has succeeded
	// When a request last succeeded, and when the latest such request was sent.
	lastAccepted, lastAcceptedSent time.Time

	prefetches prefetchBan
}

type lastRefusal struct {
	group     string
	at, until time.Time
	unrelated string // a module that was refused before, for longer than requests wait
}

// account returns the named account, which it creates if necessary. h.mu must be held.
func (h *Host) account(name string) *account {
	a := h.accounts[name]
	if a == nil {
		a = &account{name: name, holds: map[string]moduleHold{}, resuming: gate.Fixed(gate.Limits{Slots: 1})}
		if h.accounts == nil {
			h.accounts = map[string]*account{}
		}
		h.accounts[name] = a
	}
	return a
}

func (a *account) isPaused(now time.Time) bool { return a.until.After(now) }

// isLong reports whether the pause ends more than briefPause after the host last accepted anything.
func (a *account) isLong(now time.Time) bool {
	return a.isPaused(now) && a.until.Sub(a.since) > briefPause
}

// isHopeless reports whether requests fail instead of waiting for the current pause. A long delay that the
// host names for other modules is believed once a whole pause has not ended the refusals.
func (a *account) isHopeless(now time.Time) bool {
	isConfirmed := a.named.Sub(now) > maxThrottleWait && a.began.Sub(a.since) >= maxPause && a.pauses > 1
	return a.isPaused(now) && (isConfirmed || a.until.Sub(now) > maxThrottleWait || now.Sub(a.since) >= maxThrottleWait)
}

// failsRequests reports whether a is paused, and its requests fail now or when they are refused after the pause.
func (a *account) failsRequests(now time.Time) bool {
	return a.isHopeless(now) || (a.isPaused(now) && a.named.Sub(now) > maxThrottleWait)
}

// holdOf returns the hold of a module, if it is in effect.
func (a *account) holdOf(group string, now time.Time) (_ moduleHold, ok bool) {
	hold := a.holds[group]
	isLifted := hold.isOverload && a.acceptsOthers(hold)
	return hold, hold.until.After(now) && !isLifted
}

// acceptsOthers reports whether a request has succeeded since the host began to refuse the held module.
func (a *account) acceptsOthers(hold moduleHold) bool { return a.lastAcceptedSent.After(hold.since) }

// giveUpAt returns when requests fail instead of waiting for hold, unless the host accepts another by then.
func (a *account) giveUpAt(hold moduleHold) time.Time {
	if a.lastAccepted.After(hold.since) {
		return a.lastAccepted.Add(maxThrottleWait)
	}
	return hold.since.Add(maxThrottleWait)
}

func (a *account) noteRefused(r refusal, now time.Time) {
	if isPrefix := r.group != "" && strings.HasPrefix(a.refused.group, r.group+"/"); isPrefix {
		r.group = a.refused.group // the path above a module is related to too many others
	}
	unrelated := a.refused.unrelated
	if a.refused.until.Sub(now) > maxThrottleWait && !outcomes.AreRelated(a.refused.group, r.group) {
		unrelated = a.refused.group
	}
	a.refused = lastRefusal{r.group, now, now.Add(r.delay), unrelated}
}

// refusedModules returns up to two modules that the host has refused for longer than requests wait, with no success since.
func (a *account) refusedModules(now time.Time) []string {
	if a.refused.until.Sub(now) <= maxThrottleWait {
		return nil
	}
	return slices.DeleteFunc([]string{a.refused.group, a.refused.unrelated}, func(group string) bool { return group == "" })
}

// accepted records a normal response to a request for group. It does not end a pause, because the request may be older.
func (a *account) accepted(group string, sent, now time.Time) {
	a.reset(now)
	a.lastAccepted = now
	if sent.After(a.lastAcceptedSent) {
		a.lastAcceptedSent = sent
	}
	if !sent.Before(a.refused.at) {
		a.refused = lastRefusal{}
	}
	if _, isHeld := a.holdOf(group, now); !isHeld {
		delete(a.holds, group)
	}
}

// reset ends the series of pauses.
func (a *account) reset(now time.Time) {
	a.since, a.pauses = now, 0
	if !a.isPaused(now) {
		a.cause = nil
	}
}

// expire forgets earlier refusals that say nothing about a new one.
func (a *account) expire(now time.Time) {
	if a.cause == nil || now.Sub(a.until) > quietPeriod {
		a.reset(now)
	}
	if now.Sub(a.refused.until) > quietPeriod && now.Sub(a.until) > quietPeriod {
		a.refused = lastRefusal{}
	}
}

// errorAt returns the error for a request that does not wait for the pause.
func (a *account) errorAt(now time.Time) *cacheapi.Error {
	e := *a.cause
	e.RetryAfter, e.Err = a.until.Sub(now), ErrLeftAlone
	if refused := now.Sub(a.since); refused >= maxThrottleWait {
		e.Text += fmt.Sprintf(" (no request was accepted for %s)", textfmt.Duration(refused))
	}
	return &e
}

// errorAt returns the error for a request that does not wait for the hold.
func (hold moduleHold) errorAt(now time.Time) *cacheapi.Error {
	e := *hold.cause
	e.RetryAfter, e.Err = hold.until.Sub(now), ErrLeftAlone
	return &e
}

func (a *account) isResuming(now time.Time) bool {
	elapsed := now.Sub(a.until)
	return elapsed >= 0 && elapsed < quietPeriod
}

// resume makes requests resume gradually after a pause. It admits a request, or returns how long that must wait.
func (a *account) resume(now time.Time, share float64) (wait time.Duration) {
	if !a.isResuming(now) {
		return 0
	}
	if a.nextRequest.After(now) {
		return a.nextRequest.Sub(now)
	}
	perSecond := max(resumeRate*share, 1) * math.Exp2(now.Sub(a.until).Seconds())
	a.nextRequest = now.Add(time.Duration(float64(time.Second) / perSecond))
	return 0
}
