// Package polite limits a cluster's requests to upstream hosts. It enforces rate limits, honors
// Retry-After and robots.txt, and backs off from unreachable hosts.
//
// # Guarantees
//
//   - A host that returns 429, or 503 with Retry-After, is throttled (Held): no node sends it a
//     request until the given time. After a 429 without a time, the delay is 10 seconds and doubles
//     on each repeat, up to 10 minutes. The only exceptions are requests already in flight and
//     those that other nodes send before the notification reaches them.
//   - A host is Down after 3 different requests fail to connect with no response in between.
//     Further requests fail immediately with the same error. After 1 second, doubling on each
//     failure up to 30 seconds, one request probes the host; the others do not wait for it. Any
//     response clears the state. A request that connects and then fails or is slow does not mark
//     the host down, but after 3 such failures in a row requests are no longer retried.
//   - Rate and concurrency limits apply to the whole cluster. Each node takes a part equal to its
//     share of the fills (Config.Share). Shares count all members, including those that are down,
//     so the total holds during a network partition. Every node gets at least one concurrent
//     request and a nonzero rate.
//   - Background requests (WithBackground) follow the host's robots.txt rules for "ringmod",
//     including Crawl-delay. Client requests are not crawling (RFC 9309, section 1) and are subject
//     only to the limits.
//   - Requests resume at the normal rate after throttling, without a burst.
//
// Keeper sends the Held state to all nodes. It sends the Down state only within the region, because
// another region may have a working route. A node trusts a peer's Down report for at most 5 seconds,
// and ignores it if the host responded within the last 10 seconds, so that one disconnected node
// cannot stop the others. An isolated node follows its own share and the responses it receives.
//
// The package sends no upstream requests and knows nothing about modules. Because clients choose
// repository host names, it tracks at most 4096 of them and evicts the least recently used healthy
// ones first.
package polite

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/work"
)

// What a host gets from the whole cluster, unless Config says something else.
const (
	// DefaultRate is how many requests a second a module proxy gets. Public ones bear
	// that without a word; 'go mod download' of 100 modules is 500 requests.
	DefaultRate = 500
	// DefaultAtOnce is how many requests, bodies included, a module proxy gets at once. The
	// go command has no limit; public mirrors bear some dozens without a word.
	DefaultAtOnce = 48

	// A host of repositories works harder: each request is a go command with all that git asks.
	repositoryRate        = 20
	repositoryConcurrency = 16
)

const (
	failureThreshold   = 3 // different requests that fail before that says something of their host
	minDownBackoff     = time.Second
	maxDownBackoff     = 30 * time.Second
	minThrottleBackoff = 10 * time.Second // after a 429 without a time
	maxThrottleBackoff = 10 * time.Minute
	maxRetryAfter      = time.Hour // of a hold, whatever a host says
	peerDownTTL        = 5 * time.Second
	recentResponse     = 10 * time.Second // in which an answer outweighs what a neighbour says
	maxHosts           = 4096
	rateWindow         = 10 * time.Second // that a Report's rate is of
)

// Kind is what a host is asked for.
type Kind uint8

// The kinds.
const (
	Proxy      Kind = iota // files, by HTTP: a module proxy, a checksum database
	Repository             // version control, by commands
)

// Config says how polite to be.
type Config struct {
	Rate   float64 // requests a second to one module proxy, of the whole cluster; 0 = DefaultRate
	AtOnce int     // requests at once to one module proxy, of the whole cluster; 0 = DefaultAtOnce
	// Share returns which part of that is this process's, above 0 and at most 1. nil = all.
	Share  func() float64
	Logger *slog.Logger // nil = silent
}

// Hosts are the hosts that one process fetches from. Its methods may be called concurrently.
type Hosts struct {
	cfg    Config
	log    *slog.Logger
	wake   work.Signal // there is news
	robots GetRobots
	ready  <-chan struct{} // closed when hosts may be asked

	labels atomic.Int32 // how many Hosts of repositories wanted one

	mu    sync.Mutex // taken before the lock of a Host
	hosts map[string]*Host

	changedMu sync.Mutex      // taken after all others
	changed   map[string]bool // hosts whose state others are to be told
}

// New returns Hosts that know of none.
func New(cfg Config) *Hosts {
	if cfg.Rate <= 0 {
		cfg.Rate = DefaultRate
	}
	if cfg.AtOnce <= 0 {
		cfg.AtOnce = DefaultAtOnce
	}
	if cfg.Share == nil {
		cfg.Share = func() float64 { return 1 }
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	ready := make(chan struct{})
	close(ready)
	s := &Hosts{
		cfg: cfg, log: cfg.Logger, wake: work.NewSignal(), ready: ready,
		hosts: make(map[string]*Host), changed: make(map[string]bool),
	}
	return s
}

// Host returns the host of that name, with its port where it has one. A Proxy stays one.
func (s *Hosts) Host(name string, kind Kind) *Host {
	name = strings.ToLower(name)
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.hosts[name]
	if h == nil {
		s.evict()
		h = &Host{set: s, name: name, kind: kind, robots: robotsState{lock: make(chan struct{}, 1)}}
		h.gate.Limit = h.limit
		s.hosts[name] = h
	}
	if kind == Proxy {
		h.mu.Lock()
		h.kind = Proxy
		h.mu.Unlock()
	}
	h.lastUsed = time.Now()
	return h
}

// limits returns how many requests a host gets from the whole cluster, a second and at once.
func (s *Hosts) limits(kind Kind) (rate float64, concurrency int) {
	if kind == Repository {
		return min(s.cfg.Rate, repositoryRate), min(s.cfg.AtOnce, repositoryConcurrency)
	}
	return s.cfg.Rate, s.cfg.AtOnce
}

// makeRoom forgets a quarter of the hosts, unused for the longest time, where there are too many.
// The lock is held.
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

// all returns the hosts, in no order.
func (s *Hosts) all() []*Host {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.hosts))
}

// tell notes that the others should hear of a host.
func (s *Hosts) markChanged(name string) {
	s.changedMu.Lock()
	s.changed[name] = true
	s.changedMu.Unlock()
	s.wake.Notify()
}

// takeNews returns what others should hear, once.
func (s *Hosts) takeChanges() (holds []Hold) {
	s.changedMu.Lock()
	changed := s.changed
	s.changed = make(map[string]bool)
	s.changedMu.Unlock()
	for _, h := range s.all() {
		if changed[h.name] {
			holds = append(holds, h.current())
		}
	}
	return holds
}

// Holds returns the hosts that are held or down, in no order.
func (s *Hosts) Holds() []Hold {
	var holds []Hold
	for _, h := range s.all() {
		if hold := h.current(); hold.State != OK {
			holds = append(holds, hold)
		}
	}
	return holds
}

// Learn takes over what another process knew at a time.
func (s *Hosts) Learn(at time.Time, holds []Hold) {
	for _, hold := range holds {
		s.Host(hold.Host, Repository).learn(at, hold)
	}
}

// Heed takes over what a node has said of a host that this process may ask itself: a gateway
// is told of nothing by other ways.
func (s *Hosts) Heed(e *cache.Error) {
	if e.Reason != cache.Busy || e.RetryAfter <= 0 {
		return
	}
	s.mu.Lock()
	h := s.hosts[strings.ToLower(e.Source)]
	s.mu.Unlock()
	if h != nil {
		h.learn(time.Now(), Hold{State: Held, Left: e.RetryAfter, Error: e})
	}
}
