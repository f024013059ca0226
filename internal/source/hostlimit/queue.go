package hostlimit

import (
	"cmp"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/ringmod/ringmod/internal/work/gate"
)

// queue enforces the limits of one host. All ports of a host share one if Config.Hosts names it without a port.
type queue struct {
	set     *Hosts
	name    string
	limits  Limits
	isProxy atomic.Bool

	slots  gate.Gate
	tokens *gate.Gate // its only slot belongs to the request that gets the rate limiter's next token
	wide   wideLimit

	mu      sync.Mutex
	limiter *rate.Limiter // nil until pace creates it
}

func (s *Hosts) newQueue(name string, limits Limits) *queue {
	q := &queue{set: s, name: name, limits: limits, tokens: gate.Fixed(gate.Limits{Slots: 1})}
	q.slots.Limits = q.slotLimits
	return q
}

func (q *queue) kind() Kind {
	if q.isProxy.Load() {
		return Proxy
	}
	return Repository
}

func (q *queue) slotLimits() gate.Limits {
	slots, setting := q.set.cfg.slots(q.kind(), q.limits)
	q.warnIfChanged(slots, setting)
	if q.kind() == Repository {
		return gate.Limits{Slots: slots, PerGroup: slotsPerRepository}
	}
	return gate.Limits{Slots: slots, PerGroup: max(slots/2, slotsPerRepository), Wide: q.hasWideLimits() && !q.wide.isNarrow()}
}

// warnIfChanged logs once that a limit which the operator has set cannot be applied as it is.
func (q *queue) warnIfChanged(slots int, setting string) {
	s := q.set
	switch configured := cmp.Or(q.limits.AtOnce, s.cfg.AtOnce); {
	case configured <= 0:
	case setting == openFileLimit:
		s.warnedLowered.Do(func() {
			s.log.Warn("open file limit is too low for this member's share of --host-requests or --host-limits: raise ulimit -n (LimitNOFILE)",
				"upstream", q.name, "fills", slots)
		})
	case slots == 1 && s.cfg.Divide(configured) == 0:
		s.warnedExceeded.Do(func() {
			s.log.Warn("--host-requests or --host-limits is below the number of nodes, each of which may send one request at a time", "upstream", q.name)
		})
	}
}

// pace takes a token from the rate limiter, or returns how long to wait for one. A prefetch must
// leave half of the burst for client requests; ok is false if it never can.
func (q *queue) pace(now time.Time, prefetch bool) (wait time.Duration, ok bool) {
	perSecond, _ := q.set.cfg.rate(q.kind(), q.limits)
	q.mu.Lock()
	defer q.mu.Unlock()
	q.limiter = withRate(q.limiter, now, perSecond)
	burst := q.limiter.Burst()
	need := 1.0
	if prefetch {
		need += float64(burst) / 2
	}
	if need > float64(burst) {
		return 0, false
	}
	missing := need - q.limiter.TokensAt(now)
	if missing <= 0 && q.limiter.AllowN(now, 1) {
		return 0, true
	}
	return max(time.Duration(missing/perSecond*float64(time.Second)), time.Millisecond), true
}

// withRate returns l, or a new limiter if l is nil, with the given rate and a burst of one second's worth of requests.
func withRate(l *rate.Limiter, now time.Time, perSecond float64) *rate.Limiter {
	limit, burst := rate.Limit(perSecond), max(int(math.Ceil(perSecond)), 1)
	if l == nil {
		return rate.NewLimiter(limit, burst)
	}
	if l.Limit() != limit {
		l.SetLimitAt(now, limit)
		l.SetBurstAt(now, burst)
	}
	return l
}

// QueueReport describes the requests of one process that are subject to a host's limits.
type QueueReport struct {
	Active, Slots int           // concurrent requests, and their limit, which those under the wide limit exceed
	Rate          float64       // limit on requests per second
	Queued        int           // requests that wait for either limit, excluding prefetches
	LongestWait   time.Duration // of those, unless they wait only for other requests to their own repository or module
	RateLimited   bool          // they wait for Rate rather than Slots
	Setting       string        // what raises that limit, such as "--host-requests"
}

func (q *queue) report() QueueReport {
	slots, tokens := q.slots.Load(), q.tokens.Load()
	pacing := tokens.Active + tokens.Queued // these have a slot, but are not sent yet
	// A slow repository is no reason to raise a limit, unless the rate limit makes it slow.
	if pacing > 0 {
		slots.LongestWait = max(slots.LongestWait, slots.LongestGroupWait)
	}
	r := QueueReport{
		Active: max(slots.Active-pacing, 0) + q.inExcess(), Queued: slots.Queued + pacing,
		LongestWait: slots.LongestWait + tokens.LongestWait, RateLimited: pacing > 0,
	}
	var rateSetting string
	r.Slots, r.Setting = q.set.cfg.slots(q.kind(), q.limits)
	if r.Rate, rateSetting = q.set.cfg.rate(q.kind(), q.limits); r.RateLimited {
		r.Setting = rateSetting
	}
	return r
}
