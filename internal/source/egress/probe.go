package egress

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
)

// sendProbe returns the result of a probe, or an error with reason Slow after timeout.
//
// The first probe that times out is repeated in the background, with a long timeout. If that is answered, the source is slow rather
// than unreachable, and later probes get more time.
func (m *Monitor) sendProbe(ctx context.Context, tasks *sync.WaitGroup, r *route, module string, timeout time.Duration) (timedOut bool, err error) {
	o := cacheapi.Options{Purpose: purpose.Probe, SkipThrottled: true}
	if r.source.isRepository() {
		o.Purpose = purpose.QueuedProbe
	}
	send := func(timeout time.Duration) (timedOut bool, err error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		defer work.Recover(ctx, m.cfg.Logger, "probing upstream", &err)
		start := time.Now()
		err = m.cfg.Probe(ctx, r.source, module, o)
		if r.source.classify(err) == responded {
			r.record().Pinged(time.Since(start))
			return false, err
		}
		return ctx.Err() != nil, err
	}
	timedOut, err = send(timeout)
	e, ok := errors.AsType[*cacheapi.Error](err)
	if !ok || !timedOut {
		return false, err
	}
	if r.failure() == nil && timeout < outcomes.PingTimeout {
		tasks.Go(func() { _, _ = send(outcomes.PingTimeout) })
	}
	return true, &cacheapi.Error{Reason: cacheapi.Slow, Source: e.Source, Text: fmt.Sprintf("no response within %v", timeout.Round(time.Second)), Err: ErrUnreachable}
}

func (m *Monitor) probe(ctx context.Context, tasks *sync.WaitGroup, r *route, module string) {
	timeout := r.record().Reach().Timeout(probeTimeout)
	if r.source.isRepository() {
		timeout = vcsProbeTimeout
	}
	timedOut, err := m.sendProbe(ctx, tasks, r, module, timeout)

	m.mu.Lock()
	defer m.mu.Unlock()
	defer m.changed.Notify()
	defer m.wake.Notify()
	now := m.lag.now()
	r.probing, r.probeEnd = false, now.Time
	best, took := m.baseline(r.source), now.since(r.probeStart)
	switch outcome := r.source.classify(err); {
	case ctx.Err() != nil:
		return
	case outcome == responded, outcome == denied && !r.denied: // an allowlist may refuse only the probe
		if r.failure() != nil || r.latency.low > slowLimit(took.high) {
			r.rates, r.stuck = nil, "" // they were measured before the route improved
		}
		if r.prompt.Before(r.probeStart.Time) {
			r.latency = durationRange{}
		}
		r.measure(took, best.promptLimit())
		if outcome == denied {
			r.record().MarkUp() // a refusal measures latency, but does not show that fetches work
		} else {
			r.record().Responded()
		}
		r.probed = true
	case outcome == inconclusive, r.responded().After(r.probeStart.Time):
	case timedOut && took.low < timeout/2: // this process, not upstream, used up the time
		r.probeWanted = true
	default:
		r.record().MarkDown(cacheapi.Details(err))
	}
	if r.state != OK {
		r.probes++
	}
	m.update(r, best)
}

// outcome is what the result of a request says about its route.
type outcome uint8

const (
	inconclusive outcome = iota // throttled, or not sent
	responded
	denied
	failed
)

func (s Source) classify(err error) outcome {
	switch reason := cacheapi.ReasonOf(err); {
	case err == nil, reason.Missing():
		return responded
	case !s.isRepository() && cacheapi.Details(err).PartlyAbsent && cacheapi.Details(err).Source == "direct": // the route is that to the proxies
		return responded
	case reason == cacheapi.Denied:
		return denied
	case reason == cacheapi.Broken, reason == cacheapi.Slow:
		return failed
	}
	return inconclusive
}
