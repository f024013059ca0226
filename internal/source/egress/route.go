package egress

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/outcomes"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

// A route is slow if a response, or one MiB of a download, takes slowFactor times as long as in the
// fastest other region, and at least slowMargin longer.
const (
	slowFactor = 3
	slowMargin = 200 * time.Millisecond
	// comparedLatency is the latency from which idle regions probe a source for comparison. Below
	// it, a request would gain little by crossing the link to one of them.
	comparedLatency = 2 * slowMargin
)

const (
	checkInterval   = 25 * time.Millisecond // while requests or a probe are active
	lagInterval     = 10 * time.Millisecond // while a healthy route is probed, to measure short waits for a CPU
	stallTimeout    = time.Second           // a request that waits for longer is suspicious on any route
	probeTimeout    = 3 * time.Second
	quickLatency    = 2 * time.Second // a node with a higher latency may be failing its own probes
	vcsProbeTimeout = time.Minute
	stallProbeGap   = 2 * time.Second        // between probes caused by waiting requests
	minProbeGap     = 500 * time.Millisecond // between any two probes
	maxProbeGap     = 15 * time.Second       // while a route is slow or failing

	// A download is stuck if it gets less than minProgress bytes in stuckTimeout, and a version
	// control command if it runs for vcsStuckTimeout. Probes may still succeed then.
	minProgress     = 256 << 10
	stuckTimeout    = 10 * time.Second
	vcsStuckTimeout = 20 * time.Second

	rateSamples = 4
	// rateLifetime is how long a low rate or a stuck download counts. Probes are too small to measure them again.
	rateLifetime = 5 * time.Minute
	// vcsLifetime is how long a repository host is tracked after this node's last request to it.
	vcsLifetime = time.Hour
)

// route measures this node's access to one source, for comparison with other nodes. Monitor.mu guards it.
type route struct {
	source   Source
	module   string // for probing a repository host
	requests map[*request]struct{}
	used     time.Time // when the last request began

	outcomes *outcomes.Table

	prompt   time.Time     // when the last response arrived that was not suspiciously late
	denied   bool          // the last request was refused with 401 or 403
	latency  durationRange // the minimum since the last probe, including that probe; 0 if unknown
	probed   bool          // a probe has confirmed that latency is not just one slow file or a queue
	received int64         // bytes of all responses
	rates    []rateRange   // of the last large downloads
	rated    time.Time     // when the last of them ended
	stuck    string        // describes the last stuck download; empty if there is no recent one
	stuckAt  time.Time

	probeWanted bool
	probing     bool
	probeStart  instant
	probeEnd    time.Time
	probes      int // since the route was last OK

	state     State
	cause     string
	changed   time.Time // when state last changed
	published summary
	replyOwed bool // a peer waits to hear whether this route works
}

// summary is what nodes know about each other's routes.
type summary struct {
	state     State
	latency   time.Duration
	rate      uint64
	responded time.Time
}

func (r *route) summary() summary {
	return summary{state: r.state, latency: r.latency.high, rate: r.bestRate().low, responded: r.responded()}
}

// rateRange bounds the bandwidth of a route, in bytes per second. While a node is busy, a response
// collects in buffers, so the time that its reads block gives only an upper bound. A route is slow
// only if its upper bound is far below the rate that another region achieved.
type rateRange struct{ low, high uint64 }

func (r *route) bestRate() (best rateRange) {
	for _, sample := range r.rates {
		best = rateRange{max(best.low, sample.low), max(best.high, sample.high)}
	}
	return best
}

// measure records that a response took the given time.
func (r *route) measure(took durationRange, promptLimit time.Duration) {
	if took.high < promptLimit {
		r.prompt = time.Now()
	}
	if r.latency.high > 0 {
		took = durationRange{min(took.low, r.latency.low), min(took.high, r.latency.high)}
	}
	if !r.source.isRepository() {
		r.latency = durationRange{took.low, max(took.high, 1)}
	}
}

// record says whether the source responds.
func (r *route) record() *outcomes.Record { return r.outcomes.Of(string(r.source)) }

func (r *route) responded() time.Time { return r.record().Reach().Responded }

// failure returns why the route is failing, or nil. Never send the error of a repository host to a
// client: it may name a module that another client requested.
func (r *route) failure() *cacheapi.Error {
	_, cause := r.record().Reach().Failure()
	return cause
}

func (r *route) failedAt() time.Time {
	since, _ := r.record().Reach().Failure()
	return since
}

// baseline is the best that the other regions that share their route achieve. Zero is unknown.
type baseline struct {
	latency time.Duration
	rate    uint64
}

func (m *Monitor) baseline(source Source) (best baseline) {
	for _, node := range m.cfg.Peers.Usable() {
		s := m.reportOf(node).routes[source]
		if node.Region == m.cfg.Self.Region || !node.Fetch().FetchesForAll() || s.state != OK {
			continue
		}
		if s.latency > 0 && (best.latency == 0 || s.latency < best.latency) {
			best.latency = s.latency
		}
		best.rate = max(best.rate, s.rate)
	}
	return best
}

// slowLimit returns the time beyond which a route is slow, given the best one.
func slowLimit(best time.Duration) time.Duration { return max(slowFactor*best, best+slowMargin) }

func perMiB(rate uint64) time.Duration {
	return time.Duration(float64(time.Second) * (1 << 20) / float64(rate))
}

// promptLimit returns how long a response may take without raising suspicion.
func (b baseline) promptLimit() time.Duration {
	if b.latency == 0 {
		return stallTimeout
	}
	return min(stallTimeout, slowLimit(b.latency))
}

// assess returns the state of r and its cause.
func (m *Monitor) assess(r *route, best baseline) (State, string) {
	limit, latency, rate := slowLimit(best.latency), r.latency.low, r.bestRate().high
	if r.state == Slow { // hysteresis; lag can neither make a route slow nor end that state
		limit, latency = (limit+best.latency)/2, r.latency.high
	}
	switch failure := r.failure(); {
	case failure != nil:
		return Failing, failure.Error()
	case r.stuck != "":
		return Slow, r.stuck
	case !m.cfg.Self.Fetch().FetchesForAll(): // the operator has decided
		return OK, ""
	case r.probed && best.latency > 0 && latency > limit:
		return Slow, fmt.Sprintf("responses take %v, and %v in the fastest region", latency.Round(time.Millisecond), best.latency.Round(time.Millisecond))
	case len(r.rates) > 1 && best.rate > 0 && perMiB(rate) > slowLimit(perMiB(best.rate)):
		return Slow, fmt.Sprintf("downloads run at %s/s, and at %s/s in the fastest region", textfmt.Size(rate), textfmt.Size(best.rate))
	}
	return OK, ""
}

// update reassesses r, and schedules a report if the other nodes' picture of it is outdated.
func (m *Monitor) update(r *route, best baseline) {
	was := r.state
	if r.state, r.cause = m.assess(r, best); r.state != was {
		r.changed = time.Now()
		m.logChange(r)
		if r.state == Failing && !r.source.isRepository() {
			m.checkOtherRoutes(r.source)
		}
	}
	if r.state == OK {
		r.probes = 0
	}
	now, old := r.summary(), r.published
	replied := r.replyOwed && !r.probeWanted && !r.probing
	changed := now.state != old.state || now.responded.IsZero() != old.responded.IsZero()
	speedChanged := differs(now.latency, old.latency) || differs(rateTime(now.rate), rateTime(old.rate))
	if replied || changed || speedChanged {
		r.published, r.replyOwed = now, r.replyOwed && !replied
		m.publish()
	}
}

func rateTime(rate uint64) time.Duration {
	if rate == 0 {
		return 0
	}
	return perMiB(rate)
}

// differs reports whether a measurement is new, or has changed enough to affect another node's assessment.
func differs(a, b time.Duration) bool {
	return (a == 0) != (b == 0) || (a-b).Abs() > max(min(a, b)/4, slowMargin/4)
}

func (m *Monitor) logChange(r *route) {
	switch r.state {
	case Failing:
		log := m.cfg.Logger.Warn
		if r.source.isRepository() { // a client may have mistyped it; otherwise the prober warns
			log = m.cfg.Logger.Info
		}
		log("cannot reach upstream, preferring other nodes", "upstream", string(r.source), "err", r.cause)
	case Slow:
		m.cfg.Logger.Info("upstream is slow, preferring other regions", "upstream", string(r.source), "reason", r.cause)
	default:
		m.cfg.Logger.Info("route to upstream recovered", "upstream", string(r.source))
	}
}

// supervise applies the passage of time to r, and returns the delay until it must run again.
func (m *Monitor) supervise(ctx context.Context, tasks *sync.WaitGroup, r *route) time.Duration {
	now, best := m.lag.now(), m.baseline(r.source)
	if r.source.isRepository() && len(r.requests) == 0 && now.Sub(r.used) > vcsLifetime {
		delete(m.routes, r.source)
		m.publish()
		return retryInterval
	}
	if r.state == Slow && now.Sub(r.rated) > rateLifetime {
		r.rates = nil
	}
	m.checkProgress(r, now)
	// Waiting for the end of a slow probe would send more requests down the slow route.
	waited := now.since(r.probeStart)
	probeIsLate := r.probing && !r.source.isRepository() && waited.low > best.promptLimit()
	if probeIsLate && r.prompt.Before(r.probeStart.Time) {
		r.latency, r.probed = durationRange{max(r.latency.low, waited.low), max(r.latency.high, waited.high)}, true
	}
	m.update(r, best)
	if len(m.cfg.Peers.Usable()) == 0 && r.state == OK {
		return retryInterval
	}
	if failure := r.failure(); failure != nil && !r.source.isRepository() && m.worksElsewhere(r) {
		for req := range r.requests {
			req.abortIfStalled(now, failure)
		}
	}
	delay := retryInterval
	if gap, needed := r.probeGap(now, best, m.hasOtherRegion()); needed && !r.probing {
		if delay = r.probeEnd.Add(gap).Sub(now.Time); delay <= 0 || r.probeEnd.IsZero() {
			r.probing, r.probeWanted, r.probeStart = true, false, now
			module := r.module
			tasks.Go(func() { m.probe(ctx, tasks, r, module) })
			delay = retryInterval
		}
	}
	switch {
	case r.source.isRepository():
	case r.probing && r.state == OK:
		return min(delay, lagInterval)
	case r.probing, len(r.requests) > 0:
		return min(delay, checkInterval)
	}
	return delay
}

// checkProgress cancels stuck requests and marks r slow, if another region may do better.
// The last such region therefore keeps its requests, however slow upstream is.
func (m *Monitor) checkProgress(r *route, now instant) {
	if now.Sub(r.stuckAt) > rateLifetime {
		r.stuck = ""
	}
	for req := range r.requests {
		if cause := req.stuck(now); cause != "" && m.hasAlternative(req) {
			r.stuck, r.stuckAt = cause, now.Time
			req.abort(&cacheapi.Error{Reason: cacheapi.Slow, Source: string(r.source), Text: cause})
		}
	}
}

func (m *Monitor) hasOtherRegion() bool {
	return slices.ContainsFunc(m.cfg.Peers.Usable(), func(node ring.Member) bool { return node.Region != m.cfg.Self.Region })
}

// hasAlternative reports whether another region that shares its route has reported no problem with it.
//
// A region that has never used the source may be unable to. It counts only for a request that began on a
// healthy route, so that a request which returns from that region can finish here.
func (m *Monitor) hasAlternative(req *request) bool {
	return slices.ContainsFunc(m.cfg.Peers.Usable(), func(node ring.Member) bool {
		s := m.reportOf(node).routes[req.route.source]
		isUntried := s.state <= OK && s.responded.IsZero()
		works := s.state == OK && !isUntried
		mayWork := works || (isUntried && req.beganHealthy)
		return node.Region != m.cfg.Self.Region && node.Fetch().FetchesForAll() && mayWork
	})
}

// probeGap reports whether r needs a probe, and how long after the previous one. Waiting requests
// count only with watchStalls: nodes of one region rarely have different routes, and responses for
// new versions are often late.
func (r *route) probeGap(now instant, best baseline, watchStalls bool) (gap time.Duration, needed bool) {
	switch {
	case r.source.isRepository():
		return maxProbeGap, r.state == Failing
	case r.probeWanted:
		return minProbeGap, true
	}
	gap, needed = work.Backoff{Min: minProbeGap, Max: maxProbeGap}.Ceiling(r.probes), r.state != OK
	for req := range r.requests {
		if watchStalls && r.state != Failing && req.suspicious(now, best.promptLimit(), r.prompt) {
			if !needed || gap > stallProbeGap {
				gap = stallProbeGap
			}
			return gap, true
		}
	}
	return gap, needed
}

// worksElsewhere reports whether a node that would fetch for this one has had a quick response since r
// failed. Without that, upstream itself may be slow, and a waiting request is the best chance.
func (m *Monitor) worksElsewhere(r *route) bool {
	return slices.ContainsFunc(m.cfg.Peers.Usable(), func(node ring.Member) bool {
		s := m.reportOf(node).routes[r.source]
		willing := node.Fetch() != ring.FetchLocal || node.Region == m.cfg.Self.Region
		isQuick := s.state != Failing && s.latency < quickLatency
		return willing && isQuick && s.responded.After(r.failedAt().Add(-stallTimeout))
	})
}
