package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	grpcpeer "google.golang.org/grpc/peer"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node/copies"
)

// process is one run of a member, from start to exit. It consists of the components of
// cmd/ringmod/daemon, on an in-memory network and a disk that can fail.
type process struct {
	*daemon.Process

	w    *World
	m    *machine
	boot int
	log  *slog.Logger

	gossip, data, admin, frontend *membertest.Transport // p.data accepts gRPC; p.frontend carries HTTP and is nil for nodes
	outbound                      *membertest.Transport // dials gRPC, so that closing a listener does not end outgoing calls
	handle                        *handle               // nil for gateways
	source                        *source
	dead                          chan struct{} // closed when the process can no longer affect others
	down                          chan struct{} // closed when its addresses are released
	done                          chan struct{} // closed when Run and Close have returned

	stop, forceStop context.CancelFunc // equivalent to the first and second SIGTERM
}

// boot creates and starts a process on m.
func (w *World) boot(m *machine) (*process, error) {
	p := &process{
		w: w, m: m, boot: int(m.boots.Load()), log: w.logger(m), dead: make(chan struct{}), down: make(chan struct{}), done: make(chan struct{}),
	}
	p.source = &source{origin: w.origin, sumdb: w.sumdb, id: m.id, region: m.region, boot: p.boot, host: m.host, dead: p.dead}
	listeners, err := p.listen()
	if err != nil {
		return nil, err
	}
	options := &config.Options{
		Roles: config.Roles{Node: m.isNode(), Gateway: !m.isNode()}, Cluster: "sim", NodeID: m.id, Region: m.region, Zone: m.zone, Weight: 1,
		Replicas: w.spec.Replicas, Durability: 1, DataDir: m.disk.dir, Join: w.seeds(m), Sumdbs: []string{w.sumdb.key},
		HostRate: hostlimit.DefaultRate, HostRequests: hostlimit.DefaultAtOnce, Fetch: w.modes[m.region],
	}
	parts := daemon.Machine{
		Listeners: listeners, Dial: p.outbound.Dial, OpenDisk: p.openDisk, Upstream: p.source, NewView: ringtest.SharedView, Caller: w.caller,
		Intercept: p.recordCalls, Pulls: func(nodes copies.Nodes) copies.Nodes { return meteredNodes{nodes, p} }, PullRate: w.pullRate, Memory: w.memory,
		ScanLicense: scanLicense,
		IsLocal:     func(*http.Request) bool { return true }, // so that a world without tokens serves its private modules
		ZipMemory:   2 << 20,                                  // a few of the large zips, so that some are evicted
	}
	if w.configure != nil {
		w.configure(p, options, &parts)
	}
	if p.Process, err = daemon.New(w.t.Context(), options, parts, p.log); err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(w.t.Context())
	forceCtx, forceStop := context.WithCancel(context.WithoutCancel(ctx))
	p.stop, p.forceStop = stop, forceStop
	go func() {
		defer close(p.done)
		if err := p.Run(ctx, forceCtx, func() {}); err != nil && !p.isDead() {
			p.log.ErrorContext(ctx, "the process ended", "err", err)
		}
		p.Close()
	}()
	return p, nil
}

func (p *process) listen() (*daemon.Listeners, error) {
	var errs []error
	open := func(port uint16) *membertest.Transport {
		t, err := p.w.net.Listen(netip.AddrPortFrom(p.m.host, port))
		errs = append(errs, err)
		return t
	}
	p.gossip, p.data, p.admin, p.outbound = open(gossipPort), open(grpcPort), open(adminPort), open(outboundPort)
	if !p.m.isNode() {
		p.frontend = open(httpPort)
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	l := &daemon.Listeners{Gossip: p.gossip, Admin: p.admin.Listener()}
	if p.m.isNode() {
		l.GRPC = p.data.Listener()
	} else {
		l.HTTP = p.frontend.Listener()
	}
	return l, nil
}

func (p *process) openDisk(cfg store.DiskConfig) (_ daemon.Disk, err error) {
	p.handle, err = p.m.disk.open(cfg)
	return p.handle, err
}

func (p *process) isDead() bool {
	select {
	case <-p.dead:
		return true
	default:
		return false
	}
}

// kill ends a process like SIGKILL: its connections are reset, peers are not notified, and unsaved
// state is lost.
func (w *World) kill(m *machine) {
	p := w.detach(m)
	m.disk.hideHints()
	p.disconnect()
	p.stop()
	p.forceStop()
}

// disconnect closes the process's network endpoints and its disk.
func (p *process) disconnect() {
	close(p.dead)
	for _, t := range p.transports() {
		_ = t.Shutdown()
	}
	if p.handle != nil {
		_ = p.handle.Close()
	}
	close(p.down)
}

// crash ends a process like a power failure: unlike with kill, peers see no connection resets.
func (w *World) crash(m *machine) {
	m.off = true
	w.applyCuts()
	w.kill(m)
}

// detach marks m as not running, and returns its process for the caller to terminate.
func (w *World) detach(m *machine) *process {
	w.t.Helper()
	p := m.running
	if p == nil {
		w.t.Fatalf("%s is not running", m.id)
	}
	m.running = nil
	m.ended = append(m.ended, p)
	w.journal.beginEpoch(1)
	return p
}

func (p *process) transports() []*membertest.Transport {
	all := []*membertest.Transport{p.gossip, p.data, p.admin, p.outbound}
	if p.frontend != nil {
		all = append(all, p.frontend)
	}
	return all
}

// stop ends a process like SIGTERM. It does not wait for the process to exit.
func (w *World) stop(m *machine) {
	p := w.detach(m)
	go func() {
		p.stop()
		select {
		case <-p.done:
		case <-time.After(time.Minute): // the process may be frozen
		}
		p.disconnect()
		p.forceStop()
	}()
}

// leaks checks invariant I11: it reports the files, pending objects and spools that a terminated
// process left open.
func (p *process) leaks() []string {
	files, pending, spools := []string(nil), int64(0), 0.0
	if p.handle != nil {
		files, pending = p.handle.openers(), p.handle.pending.Load()
	} else {
		spools = p.metric("ringmod_cluster_spool_bytes") + p.metric("ringmod_cluster_spools")
	}
	if len(files) == 0 && pending == 0 && spools == 0 {
		return nil
	}
	return []string{fmt.Sprintf("I11 %s (boot %d) left files %q, %d pending objects and spools (%.0f) open",
		p.m.id, p.boot, files, pending, spools)}
}

// series returns the series of a metric.
func (p *process) series(name string) []*dto.Metric {
	var metrics prometheus.Gatherer = p.Metrics
	if name == "ringmod_health" {
		metrics = p.Scraped
	}
	families, err := metrics.Gather()
	if err != nil {
		p.w.t.Error(err)
	}
	for _, f := range families {
		if f.GetName() == name {
			return f.GetMetric()
		}
	}
	return nil
}

// metric returns the value of a gauge, or -1 if it does not exist.
func (p *process) metric(name string) float64 {
	if series := p.series(name); len(series) > 0 {
		return series[0].GetGauge().GetValue()
	}
	return -1
}

// meteredNodes wraps copies.Nodes to record the bytes that a process pulls, for invariant I8.
type meteredNodes struct {
	copies.Nodes

	process *process
}

// Get implements copies.Nodes.
func (m meteredNodes) Get(ctx context.Context, id string, req cacheapi.Request, o wire.Options) (*cacheapi.Object, error) {
	obj, err := m.Nodes.Get(ctx, id, req, o)
	if err == nil {
		obj.Body = &meteredBody{obj.Body, m.process}
	}
	return obj, err
}

type meteredBody struct {
	io.ReadCloser

	process *process
}

func (m *meteredBody) Read(p []byte) (int, error) {
	n, err := m.ReadCloser.Read(p)
	m.process.w.journal.recordPull(pullRecord{m.process.m.id, m.process.boot, n, time.Now()})
	return n, err
}

// caller returns the ID of the member that made a gRPC call, based on its address, or "".
func (w *World) caller(ctx context.Context) string {
	from, ok := grpcpeer.FromContext(ctx)
	if !ok {
		return ""
	}
	addr, err := netip.ParseAddrPort(from.Addr.String())
	if err != nil {
		return ""
	}
	id, _ := w.byHost.Load(addr.Addr())
	name, _ := id.(string)
	return name
}
