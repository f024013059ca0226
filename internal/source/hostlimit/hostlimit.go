// Package hostlimit limits a cluster's requests to upstream hosts. It enforces rate limits, honors
// Retry-After and robots.txt, and backs off from unreachable hosts. Package outcomes decides
// whether a host is unreachable.
//
// # Guarantees
//
//   - A host throttles a request with 429, or with 403 or 503 and Retry-After. The delay that it names holds
//     back that module or repository on this node. If an unrelated one is refused before a later request has
//     succeeded, the host is Held: its queue pauses on all nodes for the delay, but at most a minute, and then
//     resumes gradually. A refusal without a delay pauses it for a second, which doubles on each repeat, up to
//     15 seconds. Each --credentials entry of a code host pauses separately.
//   - A refused [Request] returns to the queue if a client waits for it. It fails only if the host accepts no
//     request for 5 minutes, or names a longer delay.
//   - A host is Down after 3 different requests fail to connect with no response in between.
//     Requests then fail immediately with the same error, except for one probe after each backoff.
//     Any response clears the state. Failures after connecting do not mark the host down, but 3 of
//     them in a row disable retries.
//   - Rate and concurrency limits apply to the whole cluster. Each node takes a part
//     (Config.Share). Nodes that are down keep their parts, so the total holds during a network
//     partition. Every node gets at least one concurrent request and a nonzero rate. Only the
//     default limits grow: those on concurrency with the number of nodes, and those of a proxy with
//     Config.DefaultScale.
//   - Requests for which clients wait may exceed the default limits of a proxy, by a factor of 8 for concurrency and
//     4 for the rate. A failure while they do is not reported, but ends that for 6 hours on this node. A delay
//     that it names holds back the module until the host accepts a later request, and for at most a minute.
//   - Requests wait for those limits in a queue per host, in which clients take turns.
//   - Audits (see package purpose) follow robots.txt, including Crawl-delay. Client
//     requests do not count as crawling (RFC 9309, section 1), so only the limits apply to them.
//   - One disconnected node cannot stop the others: its Down reports stay within its region, expire
//     quickly, and are ignored by nodes to which the host has recently responded.
//
// # Pauses and stalls
//
// A refused request returns to the end of the queue. Background work and prefetches do not, and try again later. If
// the same request or repository is refused again without a delay, only that request waits longer. After a pause,
// requests resume at 4 per second for the cluster, but at least 1 for each node, and that rate doubles every second. If
// the host still names a delay of over 5 minutes after a pause, all requests fail without waiting, and it is tried
// again every minute.
//
// The delay for one module or repository outlasts a new token and 'ringmod refresh'. Only a restart ends it early.
//
// An account counts as throttled in reports if it is paused, or has had nothing accepted since the host made a client
// wait or refused two unrelated modules for over 5 minutes.
//
// When a host stops responding, each request keeps its slot until it times out, so a long queue would take very long
// to fail. A request that has been queued for a minute therefore fails if another has failed and the proxy has answered
// nothing in that minute, not even a probe. A code host must instead have let requests for 3 repositories time out.
//
// The package sends no upstream requests. Because clients choose repository host names, it evicts
// the least recently used idle hosts once it tracks 4096.
package hostlimit

import (
	"cmp"
	"log/slog"
	"maps"
	"math"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/outcomes"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/gate"
)

const (
	maxHosts   = 4096
	rateWindow = 10 * time.Second // time constant of the exponential moving average in Report.Rate
)

// Kind is the type of an upstream host, which determines its limits.
type Kind uint8

// The kinds of upstream hosts.
const (
	Proxy      Kind = iota // a module proxy or checksum database
	Repository             // any other host, typically a version control host
)

// Config sets the limits for upstream hosts.
type Config struct {
	Rate   float64 // cluster-wide requests per second to each proxy; if zero, DefaultRate
	AtOnce int     // cluster-wide concurrent requests to each proxy; if zero, DefaultAtOnce
	// Hosts has the limits of single hosts, by name in lower case. A name without a port covers all ports together.
	Hosts map[string]Limits
	// ProcessLimit, if not zero, is the number of concurrent requests for which this process has file descriptors.
	// It applies to each proxy, and to all other hosts together.
	ProcessLimit int
	// WideLimit is the number of concurrent requests to one proxy for which this process has file descriptors and
	// memory. If it is zero, the default limits also apply to requests for which clients wait.
	WideLimit int
	// Divide returns this process's part of a limit on concurrent requests. If nil, that follows from Share.
	Divide func(total int) int
	// Share returns this process's fraction of the limits, in (0, 1]. If nil, the share is 1.
	Share func() float64
	// DefaultScale, if not nil, returns a factor for the default limits of a proxy. It does not apply
	// to a Rate or AtOnce that is set.
	DefaultScale func() float64

	Logger *slog.Logger // optional
}

// Hosts tracks the upstream hosts of one process. It is safe for concurrent use.
type Hosts struct {
	cfg      Config
	log      *slog.Logger
	wake     work.Signal // signaled when a host is added to the changed map
	outcomes *outcomes.Table
	ready    <-chan struct{} // closed when upstream requests may start

	configured   map[string]*queue // for each entry of Config.Hosts
	repositories *gate.Gate        // limits the requests to all hosts other than proxies, whose number clients choose
	waits        *prometheus.HistogramVec

	warnedLowered, warnedExceeded sync.Once

	labels atomic.Int32 // number of repository hosts with their own metric label; may slightly exceed maxLabels

	mu    sync.Mutex // acquired before Host.mu
	hosts map[string]*Host

	changedMu sync.Mutex      // guards the changed map; acquired after all other locks
	changed   map[string]bool // hosts whose state has yet to be sent to other nodes
}

// New returns an empty set of hosts.
func New(cfg Config) *Hosts {
	if cfg.DefaultScale == nil {
		cfg.DefaultScale = func() float64 { return 1 }
	}
	cfg.ProcessLimit = cmp.Or(cfg.ProcessLimit, math.MaxInt16)
	if cfg.Divide == nil {
		cfg.Divide = func(total int) int { return int(float64(total) * cfg.share()) }
	}
	if cfg.Share == nil {
		cfg.Share = func() float64 { return 1 }
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	ready := make(chan struct{})
	close(ready)
	s := &Hosts{
		cfg: cfg, log: cfg.Logger, wake: work.NewSignal(), ready: ready, outcomes: outcomes.NewTable(),
		hosts: make(map[string]*Host), changed: make(map[string]bool), configured: make(map[string]*queue),
		repositories: gate.Fixed(gate.Limits{Slots: cfg.ProcessLimit}), waits: newWaitHistogram(),
	}
	for name, limits := range cfg.Hosts {
		s.configured[name] = s.newQueue(name, limits)
	}
	return s
}

// Outcomes returns the records that say which hosts are down. All users of s share them.
func (s *Hosts) Outcomes() *outcomes.Table { return s.outcomes }

// Host returns the host with the given name, which may include a port, creating it if necessary.
// Once a host has been requested as a Proxy, it keeps that kind.
func (s *Hosts) Host(name string, kind Kind) *Host {
	name = strings.ToLower(name)
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.hosts[name]
	if h == nil {
		s.evict()
		h = &Host{
			set: s, name: name, queue: s.queueFor(name), robots: robotsState{lock: make(chan struct{}, 1)},
			refusalLogs: rate.Sometimes{First: 3, Interval: 10 * time.Second},
		}
		s.hosts[name] = h
	}
	if kind == Proxy {
		h.queue.isProxy.Store(true)
	}
	h.lastUsed = time.Now()
	return h
}

// queueFor returns the queue for a new host.
func (s *Hosts) queueFor(name string) *queue {
	withoutPort, _, _ := net.SplitHostPort(name)
	if q := cmp.Or(s.configured[name], s.configured[withoutPort]); q != nil {
		return q
	}
	return s.newQueue(name, Limits{})
}

// evict removes the least recently used idle hosts if the set is full. s.mu must be held.
func (s *Hosts) evict() {
	if len(s.hosts) < maxHosts {
		return
	}
	idle := slices.DeleteFunc(slices.Collect(maps.Values(s.hosts)), func(h *Host) bool { return !h.isIdle() })
	slices.SortFunc(idle, func(a, b *Host) int { return a.lastUsed.Compare(b.lastUsed) })
	for _, h := range idle[:min(len(idle), maxHosts/4)] {
		delete(s.hosts, h.name)
	}
}

func (s *Hosts) all() []*Host {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.hosts))
}

// markChanged queues a host's state to be sent to the other nodes.
func (s *Hosts) markChanged(name string) {
	s.changedMu.Lock()
	s.changed[name] = true
	s.changedMu.Unlock()
	s.wake.Notify()
}

// takeChanges returns the hosts that markChanged has queued.
func (s *Hosts) takeChanges() []*Host {
	s.changedMu.Lock()
	changed := s.changed
	s.changed = make(map[string]bool)
	s.changedMu.Unlock()
	return sliceutil.Filter(s.all(), func(h *Host) bool { return changed[h.name] })
}

// Holds returns the hosts that are throttled or down, in unspecified order. It omits the pauses of --credentials entries.
func (s *Hosts) Holds() []Hold {
	return sliceutil.Filter(sliceutil.Map(s.all(), (*Host).current), func(hold Hold) bool { return hold.State != OK })
}

// Learn merges the host states that another process reported at the given time.
func (s *Hosts) Learn(at time.Time, holds []Hold) {
	for _, hold := range holds {
		s.Host(hold.Host, Repository).learn(at, "", hold)
	}
}

// Heed handles an error from a node. If e is Busy with a retry delay and s tracks the host
// e.Source, Heed marks that host as throttled. Nodes report throttling to gateways only this way.
func (s *Hosts) Heed(e *cacheapi.Error) {
	if e.Reason != cacheapi.Busy || e.RetryAfter <= 0 || e.ModuleOnly {
		return
	}
	s.mu.Lock()
	h := s.hosts[strings.ToLower(e.Source)]
	s.mu.Unlock()
	if h != nil {
		h.learn(time.Now(), "", Hold{State: Held, Left: e.RetryAfter, Error: e})
	}
}
