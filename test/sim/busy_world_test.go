package sim

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/source/retryafter"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/ring"
	"github.com/ringmod/ringmod/test/internal/workday"
)

const (
	busyProxy = "upstream.test"
	busyDelay = 10 * time.Millisecond // one way, between regions and to the proxy

	gitSilence = 2 * time.Minute // as in node/direct

	// longFetch is the 10 s for which a region waits for another's first fetch, less the search before that fetch.
	longFetch = 9 * time.Second
)

// busyCluster describes a cluster with one gateway in each of its equal regions.
type busyCluster struct {
	nodes, regions int
	fetch          ring.FetchMode
	hostRequests   int               // 0 means the default
	hostRate       float64           // 0 means the default
	quotas         map[string]*quota // by host
}

// busyWorld runs a workday.Day. Unlike in the other worlds, members fetch with internal/source/upstream, so that
// the limits of internal/source/hostlimit apply.
type busyWorld struct {
	*scenario

	cluster busyCluster
	day     workday.Day
	source  *workday.Source
	proxy   *http.Server
	ports   []*membertest.Transport
	dials   atomic.Int64

	restarted   *machine   // nil if no node has restarted
	mu          sync.Mutex // guards requests and interrupted
	requests    []hostRequest
	interrupted map[regionFetch]time.Duration // the time spent on fetches from the code host that were canceled

	fetchedSlowly sync.Map // keys are the module.Version of each fetch from the code host that took longFetch, with its queue
}

// regionFetch identifies a region's fetch of a file, which can pass from one node to another.
type regionFetch struct{ region, file string }

// hostRequest is a finished request, as its host saw it.
type hostRequest struct {
	host, by   string
	target     target.Target
	start, end time.Time
}

// newBusyWorld starts the sources and the cluster. The caller must call close.
func newBusyWorld(t *testing.T, c busyCluster, day workday.Day) *busyWorld {
	t.Helper()
	source, err := workday.NewSource(t.Context(), day)
	if err != nil {
		t.Fatal(err)
	}
	w := &busyWorld{scenario: &scenario{World: newWorld(t, 1, ring.DefaultSpec())}, cluster: c, day: day, source: source}
	w.interrupted = make(map[regionFetch]time.Duration)
	w.unchecked = true
	w.memory = 1 // makes hits share the connections to the nodes with the misses
	w.configure = w.configureMember
	w.setDelays(250*time.Microsecond, busyDelay)

	w.proxy = &http.Server{Handler: http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		id, _ := w.byHost.Load(netip.MustParseAddrPort(r.RemoteAddr).Addr())
		w.serve(busyProxy, id.(string), rw, r)
	})}
	listener := w.listen(w.origin.host).Listener()
	go func() { _ = w.proxy.Serve(listener) }()

	for _, region := range []string{"r1", "r2"}[:c.regions] {
		w.addMembers(region, c.nodes/c.regions, 1)
	}
	return w
}

func (w *busyWorld) close() {
	_ = w.proxy.Close()
	for _, port := range w.ports {
		_ = port.Shutdown()
	}
	for _, violation := range w.shutdown() {
		w.t.Error(violation)
	}
	if w.t.Failed() {
		printLogs(w.t, w.World)
	}
}

func (w *busyWorld) listen(host netip.Addr) *membertest.Transport {
	port, err := w.net.Listen(netip.AddrPortFrom(host, httpPort))
	if err != nil {
		w.t.Fatal(err)
	}
	w.ports = append(w.ports, port)
	return port
}

// dial connects to an HTTP server. It staggers the calls, because a listener's backlog is only 128.
func (w *busyWorld) dial(ctx context.Context, from *membertest.Transport, host netip.Addr) (net.Conn, error) {
	time.Sleep(time.Duration(w.dials.Add(1)%100) * time.Microsecond)
	return from.Dial(ctx, netip.AddrPortFrom(host, httpPort).String())
}

func (w *busyWorld) configureMember(p *process, o *config.Options, m *daemon.Machine) {
	o.Upstream, o.Private, o.Sumdbs = "http://"+busyProxy, workday.PrivateHost, []string{w.source.SumdbKey}
	o.HostRequests, o.HostRate = w.cluster.hostRequests, cmp.Or(w.cluster.hostRate, hostlimit.DefaultRate)
	o.Readahead, o.Fetch = true, w.cluster.fetch
	m.Upstream, m.ConnectUpstream = nil, func(cfg *upstream.Config) { w.connect(p, cfg) }
}

// connect points the upstream client of p to the simulated hosts.
func (w *busyWorld) connect(p *process, cfg *upstream.Config) {
	cfg.Netrc = ""
	cfg.Proxy = func(*http.Request) (*url.URL, error) { return nil, nil }
	cfg.Dial = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return w.dial(ctx, p.outbound, w.origin.host)
	}
	if p.m.isNode() {
		cfg.VCS = &fakeGit{world: w, member: p.m.id, region: p.m.region, hosts: cfg.Hosts}
	}
}

// network gives each client its own address, in the region of its gateway.
func (w *busyWorld) network() workday.Network {
	gateways := w.gateways()
	var ports []*membertest.Transport
	for client := range w.day.Clients() {
		region := regionNumber(gateways[client%len(gateways)].region)
		ports = append(ports, w.listen(netip.AddrFrom4([4]byte{10, region, 1, byte(1 + client)})))
	}
	return workday.Network{Dial: func(ctx context.Context, client int) (net.Conn, error) {
		return w.dial(ctx, ports[client], gateways[client%len(gateways)].host)
	}}
}

// restartNode restarts the last node with SIGTERM, once the burst has filled its queues with zips.
func (w *busyWorld) restartNode() {
	m := w.nodes("")[w.cluster.nodes-1]
	earlier := len(w.history())
	isItsZip := func(r hostRequest) bool { return r.by == m.id && r.target.Kind == target.Zip }
	for start := time.Now(); !slices.ContainsFunc(w.history()[earlier:], isItsZip); time.Sleep(time.Second) {
		if time.Since(start) > 10*time.Minute {
			w.t.Errorf("%s fetched no zip of the burst", m.id)
			return
		}
	}
	w.restarted = m
	w.stop(m)
	w.restart(m)
	if _, err := w.converge(convergeTimeout); err != nil {
		w.t.Error(err)
	}
}

// serve responds to a member's request to a host, and records it.
func (w *busyWorld) serve(host, member string, rw http.ResponseWriter, r *http.Request) {
	start := time.Now()
	if !w.cluster.quotas[host].admit(member, r.URL.Path, rw) {
		return
	}
	w.source.ServeHTTP(rw, r)
	t := target.MustParse(strings.TrimPrefix(r.URL.Path, "/"))
	w.mu.Lock()
	defer w.mu.Unlock()
	w.requests = append(w.requests, hostRequest{host: host, by: member, target: t, start: start, end: time.Now()})
}

// recordAttempt records how long a node has spent on t at the code host. It includes a canceled attempt in the next
// one of the region, because other regions keep waiting while a substitute takes over from a restarted node.
func (w *busyWorld) recordAttempt(region string, t target.Target, elapsed time.Duration, canceled bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	fetch := regionFetch{region, t.String()}
	elapsed += w.interrupted[fetch]
	delete(w.interrupted, fetch)
	if canceled {
		w.interrupted[fetch] = elapsed
	}
	if elapsed >= longFetch {
		w.fetchedSlowly.Store(t.Module(), true)
	}
}

func (w *busyWorld) history() []hostRequest {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.requests)
}

// fakeGit replaces node/direct, whose commands cannot run in virtual time. Each file costs one request
// within the limits of the code host. A node's requests for the hanging repository share one, as they
// would share a listing.
type fakeGit struct {
	world   *busyWorld
	member  string
	region  string
	hosts   *hostlimit.Hosts
	hanging singleflight.Group
}

// Fetch implements upstream.VCS.
func (g *fakeGit) Fetch(ctx context.Context, t target.Target, o cacheapi.Options) (*upstream.Response, error) {
	if t.Path != workday.HangingModule {
		return g.run(ctx, t, o)
	}
	select {
	case result := <-g.hanging.DoChan(t.Path, func() (any, error) { return g.run(ctx, t, o) }):
		return nil, result.Err
	case <-ctx.Done():
		return nil, canceledError(ctx)
	}
}

// Refs implements upstream.VCS.
func (g *fakeGit) Refs(context.Context, string, string, cacheapi.Options) (map[string]string, error) {
	return nil, upstreamError(cacheapi.Broken, "is not audited")
}

// run mirrors withHost in node/direct.
func (g *fakeGit) run(ctx context.Context, t target.Target, o cacheapi.Options) (*upstream.Response, error) {
	host := g.hosts.Host(workday.PrivateHost, hostlimit.Repository)
	o.Group = t.Path
	queue := host.NewRequest(t.Kind == target.Zip, o)
	defer queue.Leave()
	defer func(start time.Time) {
		g.world.recordAttempt(g.region, t, time.Since(start), ctx.Err() != nil)
	}(time.Now())
	for {
		if err := queue.Turn(ctx); err != nil {
			return nil, err
		}
		resp, err := g.send(ctx, host, t)
		e, failed := errors.AsType[*cacheapi.Error](err)
		if !failed || e.Reason != cacheapi.Busy {
			return resp, err
		}
		e.RetryAfter = queue.Refused(host, e.RetryAfter, e.Text)
		if !queue.Requeue(ctx, host) {
			return nil, err
		}
	}
}

func (g *fakeGit) send(ctx context.Context, host *hostlimit.Host, t target.Target) (*upstream.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, gitSilence)
	defer cancel()
	rec := httptest.NewRecorder()
	g.world.serve(workday.PrivateHost, g.member, rec, httptest.NewRequestWithContext(ctx, http.MethodGet, "/"+t.String(), http.NoBody))
	if ctx.Err() != nil {
		host.Dropped()
		return nil, &cacheapi.Error{Reason: cacheapi.Slow, Source: "direct", Text: "git did not finish", Err: ctx.Err()}
	}
	if delay, throttles := retryafter.Throttles(rec.Code, rec.Header().Get("Retry-After")); throttles {
		return nil, &cacheapi.Error{Reason: cacheapi.Busy, Source: host.Name(), Text: "429 Too Many Requests", RetryAfter: delay}
	}
	host.Answered()
	if rec.Code != http.StatusOK {
		return nil, &cacheapi.Error{Reason: cacheapi.NotFound, Source: "direct", Text: "unknown revision"}
	}
	return &upstream.Response{Source: "direct", Size: int64(rec.Body.Len()), Body: io.NopCloser(rec.Body)}, nil
}
