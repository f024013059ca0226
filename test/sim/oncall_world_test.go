package sim

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/source/prober"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	codeHost = "git.corp.test"
	// scrapeInterval is also how often the status is read.
	scrapeInterval = 15 * time.Second
	// onCallModules is the number of modules of the mirror, and of each team, that builds use in turn.
	onCallModules = 4
)

// clientPattern is how builds use a cluster.
type clientPattern struct {
	name     string
	interval time.Duration
	modules  int  // how many new versions a build needs from each owner
	cached   int  // how many requests it makes for a cached file
	sticky   bool // a build uses one gateway, and the next build the other
}

var (
	steadyClients = clientPattern{name: "steady clients", interval: 2 * scrapeInterval, modules: 1}
	rareJobs      = clientPattern{name: "a job every two minutes", interval: 2 * time.Minute, modules: onCallModules, sticky: true}
	largeJobs     = clientPattern{name: "rare jobs that mostly need cached files", interval: 2 * time.Minute, modules: 1, cached: 60, sticky: true}
)

// onCallSetup describes the cluster of an episode.
type onCallSetup struct {
	nodes     int
	diskLimit int64
}

// onCallWorld is a cluster that someone is on call for. Its nodes use internal/source/upstream for a mirror, and
// a model of node/direct for a code host, on which each of two teams has its own token.
type onCallWorld struct {
	*statusWorld

	mirror, repositories *upstreamtest.Server
	recording            recording
	observations         []observation
	requests             sync.WaitGroup

	pattern   clientPattern
	published int           // versions of each owner
	timeout   time.Duration // of a client, or of the load balancer in front of the gateways
	token     string        // that clients send, if any
	eachTick  func()        // may be nil

	mu           sync.Mutex                // guards the following fields
	hostFaults   map[string]prober.Outcome // by the prefix of the affected modules
	tokenChanges atomic.Int32
	hostTests    int
	firstFailure time.Duration // of a build; 0 if there was none
}

// observation is what an operator could see at one time.
type observation struct {
	at               time.Duration
	status, exported []string // the health codes that need attention
}

// runOnCall starts the nodes and two gateways, runs an episode, and returns the recorded metrics.
func runOnCall(t *testing.T, setup onCallSetup, episode func(*onCallWorld)) *recording {
	t.Helper()
	var w *onCallWorld
	runStatusWorld(t, 1, func(s *statusWorld) {
		w = &onCallWorld{
			statusWorld: s, mirror: upstreamtest.NewUnstarted(s.t), repositories: upstreamtest.NewUnstarted(s.t), hostFaults: map[string]prober.Outcome{},
			pattern: steadyClients, timeout: clientTimeout,
		}
		port, err := w.net.Listen(netip.AddrPortFrom(w.origin.host, httpPort))
		w.must(err)
		server := &http.Server{Handler: w.mirror}
		go func() { _ = server.Serve(port.Listener()) }()
		defer func() {
			w.mirror.Release()
			w.requests.Wait()
			_, _ = server.Close(), port.Shutdown()
		}()
		w.diskLimit, w.configure = setup.diskLimit, w.configureSources
		w.addRegions(cmp.Or(setup.nodes, 3))
		w.addMember("r1", ring.Gateway)
		w.repair()
		w.pass(2*onCallModules*scrapeInterval + scrapeInterval)
		episode(w)
		w.wantOneVerdict()
	})
	return &w.recording
}

func (w *onCallWorld) configureSources(p *process, o *config.Options, m *daemon.Machine) {
	o.Upstream, o.Private, o.Sumdbs = "http://"+busyProxy+",direct", codeHost, []string{w.mirror.SumdbKey()}
	w.configureMember(p, o, m)
	m.Upstream, m.ConnectUpstream = nil, func(cfg *upstream.Config) {
		cfg.Netrc = ""
		cfg.Proxy = func(*http.Request) (*url.URL, error) { return nil, nil }
		cfg.Dial = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return p.outbound.Dial(ctx, netip.AddrPortFrom(w.origin.host, httpPort).String())
		}
		if p.m.isNode() {
			cfg.VCS = &teamGit{w: w, prober: cfg.Prober}
		}
	}
}

// pass lets time pass, in which builds need new versions, Prometheus scrapes, and an operator reads the status.
func (w *onCallWorld) pass(d time.Duration) {
	for end := w.elapsed() + d; w.elapsed() < end; {
		tick := int(w.elapsed()/scrapeInterval) + 1
		time.Sleep(time.Duration(tick)*scrapeInterval - w.elapsed())
		w.observeAt(tick)
		if time.Duration(tick)*scrapeInterval%w.pattern.interval == 0 {
			w.startBuild()
		}
		if w.eachTick != nil {
			w.eachTick()
		}
	}
}

func (w *onCallWorld) observeAt(tick int) {
	o := observation{at: w.elapsed(), exported: w.recording.scrape(w.t, tick, w.everyone())}
	nodes := slices.DeleteFunc(w.members(ring.Node), func(m *machine) bool { return m.running == nil || m.frozen })
	if len(nodes) == 0 {
		return
	}
	r, err := w.admin(nodes[tick%len(nodes)]).Status(w.t.Context(), &ringmodv1.StatusRequest{})
	if err != nil {
		return // the node is starting
	}
	for _, reason := range r.GetHealth().GetReasons() {
		if reason.GetVerdict() != ringmodv1.HealthVerdict_HEALTH_VERDICT_OK {
			o.status = append(o.status, reason.GetCode())
			w.logEvent("%s: %s", reason.GetCode(), reason.GetText())
		}
	}
	o.status = slices.Compact(slices.Sorted(slices.Values(o.status)))
	w.observations = append(w.observations, o)
}

// wantOneVerdict checks that the metrics agree with a status that has not just changed.
func (w *onCallWorld) wantOneVerdict() {
	for i := 1; i+1 < len(w.observations); i++ {
		before, o, after := w.observations[i-1], w.observations[i], w.observations[i+1]
		isSteady := slices.Equal(before.status, o.status) && slices.Equal(o.status, after.status)
		if isSteady && !slices.Equal(o.status, o.exported) {
			w.t.Errorf("at %v, the status has %q, but the metrics have %q", o.at, o.status, o.exported)
		}
	}
}

// startBuild publishes versions of public modules and of each team's, and requests them.
func (w *onCallWorld) startBuild() {
	gateways := w.runningGateways()
	client, base := w.clientOf(gateways[w.published/w.pattern.modules%len(gateways)])
	for range w.pattern.cached {
		w.startDownload(client, base+"example.com/m0/@v/v1.0.0.zip")
	}
	for range w.pattern.modules {
		n, version := w.published%onCallModules, fmt.Sprintf("v1.%d.0", w.published/onCallModules)
		w.published++
		for _, owner := range []string{"example.com", codeHost + "/red", codeHost + "/blue"} {
			m, source := upstreamtest.Module{Path: fmt.Sprint(owner, "/m", n), Version: version}, w.repositories
			if owner == "example.com" {
				source = w.mirror
			}
			source.Add(m)
			if !w.pattern.sticky {
				client, base = w.anyGateway()
			}
			w.startDownload(client, base+m.Path+"/@v/"+version+".zip")
		}
	}
}

func (w *onCallWorld) startDownload(client *http.Client, url string) {
	timeout := w.timeout
	w.requests.Go(func() {
		if statusOf(client, url, timeout) != http.StatusOK {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.firstFailure = cmp.Or(w.firstFailure, w.elapsed())
		}
	})
}

func (w *onCallWorld) anyGateway() (client *http.Client, baseURL string) {
	return w.clientOf(w.anyOf(w.runningGateways()))
}

func (w *onCallWorld) runningGateways() []*machine {
	return slices.DeleteFunc(w.members(ring.Gateway), func(m *machine) bool { return m.running == nil })
}

func (w *onCallWorld) clientOf(gw *machine) (client *http.Client, baseURL string) {
	base := url.URL{Scheme: "http", Host: netip.AddrPortFrom(gw.host, httpPort).String(), Path: "/"}
	if w.token != "" {
		base.User = url.UserPassword("token", w.token)
	}
	return w.clients.client(gw), base.String()
}

// get returns the status of a file at any gateway.
func (w *onCallWorld) get(name string) int {
	client, base := w.anyGateway()
	return statusOf(client, base+name, w.timeout)
}

// clientTimeout ends a request to a gateway that has lost power, for which the simulated network reports no error.
const clientTimeout = 10 * time.Minute

// statusOf returns 0 if the response is incomplete.
func statusOf(client *http.Client, url string, timeout time.Duration) int {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	req, _ := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	req.Close = true // an idle connection would hang after a power failure
	resp, err := client.Do(req)
	if err != nil {
		return 0
	}
	defer resp.Body.Close()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		return 0
	}
	return resp.StatusCode
}

// failHost makes the code host fail the modules with a prefix. The zero outcome ends that.
func (w *onCallWorld) failHost(prefix string, outcome prober.Outcome) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.hostFaults[prefix] = outcome
}

// sourceRequests returns how many requests the mirror has had, and how many tests the code host.
func (w *onCallWorld) sourceRequests() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.mirror.Requests()) + w.hostTests
}

// teamGit replaces node/direct, whose commands cannot run in virtual time, and tells the prober the
// same things. Hosts other than codeHost refuse connections.
type teamGit struct {
	w      *onCallWorld
	prober *prober.Prober
}

// Fetch implements upstream.VCS.
func (g *teamGit) Fetch(_ context.Context, t target.Target, o cacheapi.Options) (*upstream.Response, error) {
	source, outcome := g.sourceOf(t.Path), g.list(t.Path)
	if outcome != prober.Supplied {
		if o.May(purpose.RaiseAlarm) && !o.SkipThrottled {
			g.prober.Failed(source, prober.Sample{Group: t.Path, File: t}, outcome)
		}
		e := &cacheapi.Error{Reason: cacheapi.Denied, Source: "direct", Text: "access denied"}
		if outcome == prober.Unavailable {
			e.Reason, e.Text = cacheapi.Broken, "no usable response"
		}
		if source.Host != codeHost {
			e.Err = egress.ErrUnreachable
		}
		return nil, e
	}
	g.prober.Supplied(source, prober.Sample{Group: t.Path, File: t})
	rec := httptest.NewRecorder()
	g.w.repositories.ServeHTTP(rec, httptest.NewRequestWithContext(g.w.t.Context(), http.MethodGet, "/"+t.String(), http.NoBody)) //nolint:contextcheck // it does not block
	if rec.Code != http.StatusOK {
		return nil, &cacheapi.Error{Reason: cacheapi.NotFound, Source: "direct", Text: "unknown revision"}
	}
	return &upstream.Response{Source: "direct", Size: int64(rec.Body.Len()), Body: io.NopCloser(rec.Body)}, nil
}

// Refs implements upstream.VCS.
func (g *teamGit) Refs(context.Context, string, string, cacheapi.Options) (map[string]string, error) {
	return nil, upstreamError(cacheapi.Broken, "is not audited")
}

func (g *teamGit) sourceOf(module string) prober.Source {
	host, _, _ := strings.Cut(module, "/")
	team := path.Dir(module)
	hasToken := team == codeHost+"/red" || team == codeHost+"/blue"
	s := prober.Source{Host: host, Name: "no token", Configured: host == codeHost, HasEntry: hasToken}
	if hasToken {
		s.Name = team
	}
	s.Fingerprint = func(context.Context, target.Target) [sha256.Size]byte {
		return sha256.Sum256(fmt.Append(nil, g.w.tokenChanges.Load()))
	}
	s.Request = func(_ context.Context, t target.Target) prober.Result {
		g.w.mu.Lock()
		g.w.hostTests++
		g.w.mu.Unlock()
		return prober.Result{Outcome: g.list(t.Path), Detail: "git failed"}
	}
	return s
}

// list returns the outcome of listing a module's repository.
func (g *teamGit) list(module string) prober.Outcome {
	g.w.mu.Lock()
	defer g.w.mu.Unlock()
	for prefix, outcome := range g.w.hostFaults {
		if outcome != 0 && strings.HasPrefix(module, prefix) {
			return outcome
		}
	}
	switch {
	case !strings.HasPrefix(module+"/", codeHost+"/"):
		return prober.Unavailable
	case len(g.w.repositories.List(module)) == 0:
		return prober.NoAccess
	}
	return prober.Supplied
}
