package hostlimit

import (
	"cmp"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/telemetry/promutil"
)

// Report is the status of a host as observed by one process.
type Report struct {
	Host      string
	State     State
	Left      time.Duration // remaining backoff
	Requests  uint64        // total requests sent
	Rate      float64       // requests per second, over roughly the last 10 seconds
	Trouble   string        // the most recent error as one line, or ""
	Troubled  time.Time     // time of the most recent error
	Responded bool          // the host has responded at least once
	Queue     QueueReport
	// WaitExceeded means that the host is throttled for so long that requests fail instead of waiting.
	WaitExceeded bool
	// RefusedModules has some modules that the host has refused for longer than requests wait, with no success since.
	RefusedModules []string
}

// Reports returns up to limit hosts: first those that are throttled or down, then the busiest.
func (s *Hosts) Reports(limit int) []Report {
	var all []Report
	for _, r := range s.reports {
		if r.Requests > 0 || r.Queue.Queued > 0 || r.State != OK {
			all = append(all, r)
		}
	}
	slices.SortFunc(all, func(a, b Report) int {
		return cmp.Or(
			-cmp.Compare(min(a.State, Held), min(b.State, Held)), -cmp.Compare(a.Queue.Queued, b.Queue.Queued),
			-cmp.Compare(a.Requests, b.Requests), cmp.Compare(a.Host, b.Host))
	})
	return all[:min(len(all), limit)]
}

// reports yields the report of each host. Of the hosts that share a queue, only the first reports that.
func (s *Hosts) reports(yield func(*Host, Report) bool) {
	hosts, reported := s.all(), make(map[*queue]bool)
	slices.SortFunc(hosts, func(a, b *Host) int { return cmp.Compare(a.name, b.name) })
	for _, h := range hosts {
		r := h.report()
		if reported[h.queue] {
			r.Queue = QueueReport{}
		}
		reported[h.queue] = true
		if !yield(h, r) {
			return
		}
	}
}

func (h *Host) report() Report {
	hold, queue, reach := h.current(), h.queue.report(), h.reach()
	if hold.State == OK && reach.Hangs() && !reach.Responded.IsZero() { // one that never responded may be blocked on purpose
		hold.State = Down
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	waitExceeded := false
	var refused []string
	for _, a := range h.accounts {
		refused = append(refused, a.refusedModules(now)...)
		if a.isPaused(now) {
			hold.State, hold.Left = Held, max(hold.Left, a.until.Sub(now))
		}
		waitExceeded = waitExceeded || a.failsRequests(now)
	}
	throttled := 0
	for r, w := range h.waiting {
		if left, ok := h.throttles(r, now); ok && hold.State != Down {
			throttled++
			hold.State, hold.Left = Held, max(hold.Left, left)
			queue.Queued, queue.LongestWait = throttled, max(queue.LongestWait, now.Sub(w.since))
		}
	}
	return Report{
		Host: h.name, State: hold.State, Left: hold.Left, Requests: h.requests, Rate: h.decayedRate(now), Trouble: reach.LastError, Troubled: reach.LastErrorAt,
		Responded: !reach.Responded.IsZero(), Queue: queue, WaitExceeded: waitExceeded, RefusedModules: refused[:min(len(refused), 2)],
	}
}

// throttles reports whether the waiting request r may be a sign that the host limits more than r's module, and
// how long that module is still held. h.mu must be held.
func (h *Host) throttles(r *Request, now time.Time) (left time.Duration, ok bool) {
	a := h.account(r.options.Account)
	if hold, isHeld := a.holdOf(r.options.Group, now); isHeld {
		return hold.until.Sub(now), a.isPaused(now) || !a.acceptsOthers(hold)
	}
	// Between pauses, the queue is still due to the host, and raising a limit would not shorten it.
	return 0, now.Sub(a.until) < quietPeriod
}

// Clients choose repository host names, so only the first maxLabels such hosts that respond get
// their own metric label, and the rest share otherHost. Proxies always get their own.
const (
	maxLabels = 64
	otherHost = "other"
)

func (h *Host) label() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.labelled {
		h.labelled = h.claimLabel()
	}
	if h.labelled {
		return h.name
	}
	return otherHost
}

// claimLabel reports whether h gets its own metric label. Proxies always do, and so do up to
// maxLabels other hosts that have responded. h.mu must be held.
func (h *Host) claimLabel() bool {
	if h.queue.kind() == Proxy {
		return true
	}
	return !h.reach().Responded.IsZero() && h.set.labels.Load() < maxLabels && h.set.labels.Add(1) <= maxLabels
}

// Register adds the metrics of s to reg.
func (s *Hosts) Register(reg prometheus.Registerer) {
	reg.MustRegister(promutil.Live(s.collect), s.waits)
}

func (s *Hosts) collect(emit promutil.Emit) {
	sums := make(map[string]Report)
	for h, r := range s.reports {
		label := h.label()
		sum := sums[label]
		sum.State, sum.Left, sum.Requests = max(sum.State, r.State), max(sum.Left, r.Left), sum.Requests+r.Requests
		if q := &sum.Queue; r.Queue.Slots > 0 {
			q.Queued, q.Active, q.Slots = q.Queued+r.Queue.Queued, q.Active+r.Queue.Active, q.Slots+r.Queue.Slots
			if r.Queue.LongestWait >= q.LongestWait {
				q.LongestWait, q.Setting = r.Queue.LongestWait, r.Queue.Setting
			}
		}
		sums[label] = sum
	}
	for label, sum := range sums {
		emit("ringmod_upstream_host_state", "State of an upstream host: 0 ok, 1 held (the host is rate limiting requests), 2 down.", float64(sum.State), "host", label)
		emit("ringmod_upstream_host_held_seconds", "Seconds until requests to an upstream host resume.", sum.Left.Seconds(), "host", label)
		emit("ringmod_upstream_host_requests_total", "HTTP requests and version control commands sent to an upstream host.", float64(sum.Requests), "host", label)
		q := sum.Queue
		if q.Slots == 0 { // another label has its queue
			continue
		}
		emit("ringmod_upstream_host_queued_requests", "Requests that wait for the limits of an upstream host, excluding prefetches.", float64(q.Queued), "host", label)
		emit("ringmod_upstream_host_slots_in_use", "Concurrent requests to an upstream host.", float64(q.Active), "host", label)
		emit("ringmod_upstream_host_slots", "This process's limit on concurrent requests to an upstream host.", float64(q.Slots), "host", label)
		emit("ringmod_upstream_host_longest_wait_seconds", "Age of the oldest request in the queue of an upstream host, by the setting that limits the queue.",
			q.LongestWait.Seconds(), "host", "setting", label, q.Setting)
	}
}

func newWaitHistogram() *prometheus.HistogramVec {
	return prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name:    "ringmod_upstream_host_wait_seconds",
		Help:    "Time that requests waited for an upstream host, excluding prefetches, by limit (requests or rate).",
		Buckets: []float64{0.01, 0.1, 1, 5, 15, 60, 300, 1800},
	}, []string{"host", "limit"})
}

// observeWait records a wait for the named limit.
func (h *Host) observeWait(limit string, d time.Duration) {
	h.set.waits.WithLabelValues(h.label(), limit).Observe(d.Seconds())
}
