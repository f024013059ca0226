// Package egress measures each node's routes to upstream and shares the results, so that nodes
// agree on who should fetch.
//
// A node assesses only its own routes. Requests raise suspicion, by failing or by waiting, and a
// probe decides, because one file that is slow or broken upstream says nothing about the route. A
// node probes until its route has recovered, and sends no probes if it is the only node. While it is healthy and idle,
// it probes only to compare its route with another node's that is slow or failing.
//
// This package decides whether a route is slow or down and when a stalled request is handed over, and
// remembers former home regions. Package peer uses the results to choose the node that fetches.
//
// # States of a route
//
// A route is failing if the source hangs, or a probe fails or times out. The timeout is 3 s, or twice the duration of the
// last answered probe if that is longer. It is also failing if the node cannot verify a code host's certificate or use its
// forward proxy. After an unknown SSH host key, a missing binary or a lack of resources, only that request moves.
//
// A route is slow if probes or large downloads take over three times as long as in the fastest other region that fetches for
// others (--fetch nearest or shared). The latency of code hosts is not compared. So that there is something to compare
// with, an idle node probes a source that it has never used when another region reports a latency above 400 ms for it.
//
// A route is also slow, for 5 minutes, if a download or version control command stalls while another such region has reported
// no problem, even if that region has been idle. The request is canceled and fails over. It returns if no other region can
// fetch the file.
//
// The links between regions are not assessed, so a region gets help even if that is slower than its own route, unless it
// has --fetch local. A route that blocks only some files passes its probes, and each request for those fails over again.
package egress

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/outcomes"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Source names where a node fetches from. The names do not depend on --upstream, so regions with
// different mirrors can compare their routes.
type Source string

// The module proxies.
const (
	Public  Source = "public"
	Private Source = "private"
)

// Database returns the source for a checksum database.
func Database(name string) Source { return Source("sumdb/" + name) }

// Repository returns the source for the version control host in a module path.
func Repository(module string) Source {
	host, _, _ := strings.Cut(module, "/")
	return Source("vcs/" + host)
}

// Database returns the name of the checksum database, if s is one.
func (s Source) Database() (name string, ok bool) { return strings.CutPrefix(string(s), "sumdb/") }

func (s Source) isRepository() bool { return strings.HasPrefix(string(s), "vcs/") }

// ErrUnreachable is wrapped by the error of a version control command that could not connect.
var ErrUnreachable = errors.New("host is unreachable")

// ErrLocal is wrapped by an error that may be due to this node's setup, such as a missing binary or an unknown
// SSH host key. The request fails over. Without ErrUnreachable, the route stays usable for other modules.
var ErrLocal = errors.New("problem on this node")

// State is a node's assessment of its route to a source.
type State = ringmodv1.RouteState

// The states, from best to worst.
const (
	OK      = ringmodv1.RouteState_ROUTE_STATE_OK
	Slow    = ringmodv1.RouteState_ROUTE_STATE_SLOW
	Failing = ringmodv1.RouteState_ROUTE_STATE_FAILING
)

// maxRoutes limits the sources that a node tracks, because clients choose repository hosts.
const maxRoutes = 64

// Config configures a Monitor.
type Config struct {
	Self   ring.Member // only its ID, boot ID, region and fetch mode are used
	Peers  peersync.Cluster
	Caller func(context.Context) string // the authenticated ID of a caller, or ""

	// Outcomes has the record of each source. If nil, the Monitor keeps its own.
	Outcomes *outcomes.Table
	// SourceOf returns the source that this node would fetch a target from.
	SourceOf func(target.Target) Source
	// Probe requests a small file from a source, and returns a *cacheapi.Error if that fails. For a
	// repository host, module is one that could not be fetched.
	Probe func(ctx context.Context, source Source, module string, o cacheapi.Options) error

	// IsPaused, if set, reports whether a host of a source is rate limiting requests.
	IsPaused func(Source) bool
	// Proxies lists the hosts of this node's proxies and checksum databases.
	Proxies []string

	CopiesAll  bool        // the node has --copy all
	HasObjects func() bool // reports whether the node's disk has any object
	Tables     table.DB
	Logger     *slog.Logger
}

// Monitor tracks the routes of all nodes. Its methods are safe for concurrent use. The queries of
// a nil Monitor report that all routes are healthy.
type Monitor struct {
	ringmodv1.UnimplementedEgressServiceServer

	cfg     Config
	wake    work.Signal    // Run has work to do
	resync  work.Signal    // this node's report has changed
	changed work.Broadcast // a probe has ended or a report has arrived

	mu      sync.Mutex
	routes  map[Source]*route
	peers   map[string]*peer
	version uint64 // of this node's report
	fetched bool   // a fetch has succeeded, so the disk is about to have an object
	homes   formerHomes
	lag     lagMeter
}

// New returns a Monitor. It reads the former home regions from cfg.Tables.
func New(cfg Config) *Monitor {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.Outcomes = cmp.Or(cfg.Outcomes, outcomes.NewTable())
	m := &Monitor{cfg: cfg, wake: work.NewSignal(), resync: work.NewSignal(), routes: map[Source]*route{}, peers: map[string]*peer{}, version: 1}
	m.loadFormerHomes()
	return m
}

// Run probes routes and exchanges reports until ctx ends.
func (m *Monitor) Run(ctx context.Context) error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() {
		m.cfg.Peers.Run(ctx, peersync.Loop{Exchange: m.sendReport, Retry: retryInterval, Resync: m.resync})
	})
	timer := time.NewTimer(0)
	defer timer.Stop()
	passes := task.Periodic(ctx, "routes")
	for {
		membership := m.cfg.Peers.Changed()
		m.mu.Lock()
		m.lag.wake()
		delay := retryInterval
		for _, r := range m.routes {
			delay = min(delay, m.supervise(ctx, &tasks, r))
		}
		m.forgetFormerPeers()
		m.updateFormerHomes(ctx, &tasks)
		m.lag.sleep(delay)
		m.mu.Unlock()
		passes.Succeeded()
		timer.Reset(delay)
		select {
		case <-ctx.Done():
			return nil
		case <-membership:
		case <-m.wake:
		case <-timer.C:
			runtime.Gosched() // a timer puts its goroutine first in line; wait behind the others, as a response does
		}
	}
}

// State returns the state of a node's route to the source of t. It is OK if nothing is known.
func (m *Monitor) State(node ring.Member, t target.Target) State {
	if m == nil {
		return OK
	}
	source := m.cfg.SourceOf(t)
	m.mu.Lock()
	defer m.mu.Unlock()
	if node.ID != m.cfg.Self.ID {
		return max(OK, m.reportOf(node).routes[source].state)
	}
	if r := m.routes[source]; r != nil {
		return r.state
	}
	return OK
}

// IsPaused reports whether a host of this node's source for t is rate limiting requests.
func (m *Monitor) IsPaused(t target.Target) bool {
	return m != nil && m.cfg.IsPaused != nil && m.cfg.IsPaused(m.cfg.SourceOf(t))
}

// Proxies returns the Config.Proxies of a node, or nil if it has not reported them.
func (m *Monitor) Proxies(node ring.Member) []string {
	switch {
	case m == nil:
		return nil
	case node.ID == m.cfg.Self.ID:
		return m.cfg.Proxies
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.reportOf(node).proxies
}

// BypassedWithin reports whether this node's route to the source of t was slow or failing in the
// given period, so that other regions may have fetched in its place.
func (m *Monitor) BypassedWithin(t target.Target, period time.Duration) bool {
	if m == nil {
		return false
	}
	source := m.cfg.SourceOf(t)
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.routes[source]
	return r != nil && (r.state != OK || time.Since(r.changed) < period)
}

// Routes returns this node's routes, sorted by source.
func (m *Monitor) Routes() []*ringmodv1.UpstreamRoute {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.encodeRoutes()
}

// route returns the route to source, adding it if necessary. At the limit, it forgets the least recently
// used repository host, whose requests then run unsupervised. The caller holds m.mu.
func (m *Monitor) route(source Source) *route {
	if r := m.routes[source]; r != nil {
		return r
	}
	hosts := sliceutil.Filter(slices.Collect(maps.Values(m.routes)), func(r *route) bool { return r.source.isRepository() })
	if len(m.routes) >= maxRoutes && len(hosts) > 0 {
		delete(m.routes, slices.MinFunc(hosts, func(a, b *route) int { return a.used.Compare(b.used) }).source)
	}
	r := &route{source: source, outcomes: m.cfg.Outcomes, state: OK, requests: map[*request]struct{}{}}
	m.routes[source] = r
	return r
}

// IsOffline reports whether the cluster behind get is known to have no upstream. Nodes do not report
// that setting, so it requests a module that cannot exist.
func IsOffline(ctx context.Context, get func(context.Context, cacheapi.Request) (*cacheapi.Object, error)) bool {
	probe, _ := target.ForModule(PublicProbe, target.List)
	err := cacheapi.Discard(get(ctx, cacheapi.Request{Target: probe, Mode: cacheapi.AllowFill}))
	return cacheapi.ReasonOf(err) == cacheapi.NotCached
}

// Modules that probes request from the proxies. They cannot exist, so the expected response is 404.
const (
	PublicProbe  = "ringmod.invalid/probe"
	PrivateProbe = "ringmod.invalid/private-probe"
)
