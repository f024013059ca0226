package egress

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

const (
	// minRateBytes is the size of the smallest download that measures bandwidth rather than latency.
	minRateBytes = 1 << 20
	// verdictTimeout limits how long a failed request waits for a probe of its route.
	verdictTimeout = minProbeGap + probeTimeout + checkInterval
	// queueGrace is how long a route may fail before the requests from its queue move to another node. After a
	// brief outage of upstream, all queues would otherwise move to the first node that notices the recovery.
	queueGrace = 15 * time.Second
	// deniedTimeout limits how long a refusal waits to learn whether other nodes are refused too.
	deniedTimeout = 2 * time.Second
)

// request is one fetch from upstream. Monitor.mu guards its mutable fields.
type request struct {
	monitor *Monitor
	route   *route
	ctx     context.Context //nolint:containedctx // the caller's, which lasts as long as the body
	cancel  context.CancelFunc
	watch   queuing.Stopwatch

	beganHealthy bool // the route was OK when the request began

	waiting instant         // since when it has been blocked on upstream; zero if it is not
	aborted *cacheapi.Error // why the monitor canceled it
	body    io.ReadCloser   // nil until the response has arrived

	size, receivedBefore int64         // bytes of this response, and of the route when it arrived
	arrived              time.Time     // when the response began
	blocked              time.Duration // in reads of the body, without lag

	sizeAtProgress    int64 // size and blocked when it last gained minProgress bytes
	blockedAtProgress time.Duration
}

// Fetch calls open, which requests t from upstream, and observes the request and its body.
//
// If the route is at fault, errors are a *cacheapi.Error with Unreachable set. A request that is
// stuck on a failing route is canceled as soon as another node is known to have a working one.
func (m *Monitor) Fetch(ctx context.Context, t target.Target, open func(context.Context) (io.ReadCloser, error)) (io.ReadCloser, error) {
	source := m.cfg.SourceOf(t)
	m.mu.Lock()
	r, start := m.route(source), m.lag.now()
	openCtx, cancel := context.WithCancel(ctx)
	req := &request{monitor: m, route: r, ctx: ctx, cancel: cancel, waiting: start, watch: queuing.From(ctx).Stopwatch(), beganHealthy: r.state == OK}
	r.requests[req], r.used = struct{}{}, start.Time
	if len(r.requests) == 1 {
		m.wake.Notify()
	}
	m.mu.Unlock()

	body, err := open(openCtx)

	m.mu.Lock()
	took := req.waited(m.lag.now())
	req.waiting, req.body, req.arrived, req.receivedBefore = instant{}, body, time.Now(), r.received
	outcome, best := source.classify(err), m.baseline(source)
	r.denied, m.fetched = outcome == denied, m.fetched || err == nil
	if outcome == responded {
		r.record().Responded()
		r.measure(took, best.promptLimit())
	} else if e, ok := errors.AsType[*cacheapi.Error](err); ok && source.isRepository() && errors.Is(err, ErrUnreachable) {
		r.module = t.Path
		r.record().MarkDown(e)
	}
	m.update(r, best)
	m.mu.Unlock()
	if err != nil {
		req.end()
		return nil, req.explain(err)
	}
	return &observedBody{req, sync.OnceFunc(req.end)}, nil
}

// waited returns how long the request has been blocked on upstream. Time in a queue says nothing about the route.
func (req *request) waited(now instant) durationRange {
	d := now.since(req.waiting)
	if req.body != nil {
		return d
	}
	queued := req.watch.Queued()
	return durationRange{low: max(d.low-queued, 0), high: max(d.high-queued, 0)}
}

// suspicious reports whether the request has waited for too long while no other got a prompt response.
func (req *request) suspicious(now instant, promptLimit time.Duration, prompt time.Time) bool {
	if req.body != nil {
		promptLimit = stallTimeout
	}
	return !req.waiting.IsZero() && now.Sub(prompt) > promptLimit && req.waited(now).low > promptLimit
}

func (req *request) abortIfStalled(now instant, cause *cacheapi.Error) {
	if now.Sub(req.route.failedAt()) < queueGrace && req.watch.Queued() > stallTimeout {
		return
	}
	if !req.waiting.IsZero() && now.since(req.waiting).low > stallTimeout {
		req.abort(cause)
	}
}

func (req *request) abort(cause *cacheapi.Error) {
	req.aborted = cause
	req.cancel()
}

// stuck describes why the request is making too little progress, or returns "". A proxy may take
// long to begin a response, because it may be fetching the module itself.
func (req *request) stuck(now instant) string {
	switch {
	case req.waiting.IsZero(), req.aborted != nil:
	case req.body != nil && req.blocked-req.blockedAtProgress+req.waited(now).low > stuckTimeout:
		return "a download made almost no progress for " + stuckTimeout.String()
	case req.body == nil && req.route.source.isRepository() && req.waited(now).low > vcsStuckTimeout:
		return "a version control command took more than " + vcsStuckTimeout.String()
	}
	return ""
}

func (req *request) end() {
	req.cancel()
	req.monitor.mu.Lock()
	defer req.monitor.mu.Unlock()
	delete(req.route.requests, req)
}

// explain returns err, with Unreachable set if the route or this node is at fault. It may wait for a probe.
func (req *request) explain(err error) error {
	m, r, start, outcome := req.monitor, req.route, time.Now(), req.route.source.classify(err)
	m.mu.Lock()
	defer m.mu.Unlock()
	e, _ := errors.AsType[*cacheapi.Error](err)
	switch {
	case req.ctx.Err() != nil:
		return err
	case req.aborted != nil:
		return unreachable(req.aborted)
	case len(m.cfg.Peers.Usable()) == 0:
		return err
	case e != nil && errors.Is(err, ErrLocal) && (r.source.isRepository() || e.PartlyAbsent): // no proxy has failed, so none needs a probe
		local := *e // it keeps its reason, because all nodes may have the problem
		local.Unreachable = true
		return &local
	case outcome != failed && outcome != denied:
		return err
	}
	if r.failure() == nil && !r.source.isRepository() {
		r.probeWanted = true
		m.wake.Notify()
		m.await(req.ctx, start.Add(verdictTimeout), func() bool {
			probeFinished := !r.probing && r.probeEnd.After(start)
			return r.failure() != nil || probeFinished || r.responded().After(start)
		})
	}
	if outcome == denied {
		// A refusal is final, unless it is aimed at this node, as by a firewall or geoblocking.
		m.await(req.ctx, r.failedAt().Add(deniedTimeout), func() bool { return r.failure() == nil || m.worksElsewhere(r) })
		if !m.worksElsewhere(r) {
			return err
		}
	}
	if r.failure() == nil {
		return err
	}
	return unreachable(e)
}

func unreachable(cause *cacheapi.Error) error {
	e := *cause
	e.Unreachable = true
	if e.Reason != cacheapi.Slow {
		e.Reason = cacheapi.Broken
	}
	return &e
}

// await waits until done reports true, the deadline passes or ctx ends. The caller holds m.mu,
// which is released while waiting.
func (m *Monitor) await(ctx context.Context, deadline time.Time, done func() bool) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for !done() && ctx.Err() == nil {
		changed := m.changed.Wait()
		m.mu.Unlock()
		work.Await(ctx, changed)
		m.mu.Lock()
	}
}

// observedBody is a response body that reports its progress.
type observedBody struct {
	*request

	endOnce func()
}

func (b *observedBody) Read(p []byte) (int, error) {
	m, r := b.monitor, b.route
	m.mu.Lock()
	b.waiting = m.lag.now()
	m.mu.Unlock()

	n, err := b.body.Read(p)

	m.mu.Lock()
	b.blocked += m.lag.now().since(b.waiting).low
	b.waiting = instant{}
	b.size, r.received = b.size+int64(n), r.received+int64(n)
	if b.size-b.sizeAtProgress >= minProgress {
		b.sizeAtProgress, b.blockedAtProgress = b.size, b.blocked
	}
	ended := err == io.EOF //nolint:errorlint // as io.Reader defines it
	if ended && b.size >= minRateBytes && !r.source.isRepository() {
		// Concurrent downloads share the link, so their bytes count too.
		rate := func(d time.Duration) uint64 {
			return max(uint64(float64(r.received-b.receivedBefore)/max(d, time.Millisecond).Seconds()), 1)
		}
		sample := rateRange{low: rate(time.Since(b.arrived)), high: rate(b.blocked)}
		r.rates, r.rated = append(r.rates[max(0, len(r.rates)-rateSamples+1):], sample), time.Now()
		b.size = 0
		m.update(r, m.baseline(r.source))
	}
	m.mu.Unlock()
	if err != nil && !ended {
		err = b.explain(err)
	}
	return n, err
}

func (b *observedBody) Close() error {
	defer b.endOnce()
	return b.body.Close()
}
