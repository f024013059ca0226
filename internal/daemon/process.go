// Package daemon puts one ringmod process together, a node, a gateway or both, and runs it.
package daemon

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net/http"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"go.opentelemetry.io/otel/trace"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	grpchealth "google.golang.org/grpc/health"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/gateway/report"
	"github.com/ringmod/ringmod/internal/health"
	"github.com/ringmod/ringmod/internal/refresh"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/telemetry/counts"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/admin"
	"github.com/ringmod/ringmod/node/archive"
	"github.com/ringmod/ringmod/node/archiver"
	"github.com/ringmod/ringmod/node/audit"
	"github.com/ringmod/ringmod/node/hot"
	"github.com/ringmod/ringmod/node/life"
	"github.com/ringmod/ringmod/node/member"
	"github.com/ringmod/ringmod/node/modindex"
	"github.com/ringmod/ringmod/node/polite"
	"github.com/ringmod/ringmod/node/publisher"
	"github.com/ringmod/ringmod/node/purge"
	"github.com/ringmod/ringmod/node/scrub"
	"github.com/ringmod/ringmod/node/sumdb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	drainTime = 30 * time.Second // for the streams that run when a process stops
	fillGrace = 5 * time.Second  // then for the fills without a client

	// StopTime is what a process may take to stop in an orderly way.
	StopTime = drainTime + fillGrace
)

// FillGrace is how long a stop waits for fills without a client.
var FillGrace = fillGrace //nolint:gochecknoglobals // longer in a test

// Process is a process that New has built: what its parts share, and what Run runs.
type Process struct {
	*Options

	ID           string // of the member
	Listeners    *Listeners
	Metrics      *prometheus.Registry
	Purges       *purge.Set
	archive      archive.Store                   // nil = there is none
	archiver     *archiver.Keeper                // the same
	archiving    atomic.Pointer[archiver.Keeper] // archiver, for the disk's goroutines
	nodesArchive atomic.Bool                     // at a gateway: the nodes have an archive

	// Of a member that gossips; a gateway may follow a node instead.
	Membership *member.Membership

	// Of a node.
	Life     *life.Life
	Purger   *purge.Keeper
	Scrubber *scrub.Scrubber

	machine Machine
	log     *slog.Logger
	access  *slog.Logger // for lines that name the member themselves
	tracers trace.TracerProvider
	creds   *identity.Credentials // nil: neither encrypted nor authenticated
	members members
	sync    *member.Syncer
	conns   *conns.Set
	pool    *wire.Pool
	hosts   *polite.Hosts
	outside Upstream
	finder  node.Finder // nil = there is no version control
	via     string      // of requests to upstreams
	audits  *audit.Auditor
	orders  *refresh.Orders                // to refresh
	drops   []func(func(name string) bool) // of what has purged objects in memory
	closers []func()                       // in the order of opening
	tasks   []func(context.Context) error
	admin   *http.Server

	// Of a node.
	node      *node.Node
	publisher *publisher.Publisher
	modules   *modindex.Keeper
	metrics   *node.Metrics
	disk      Disk
	hot       *hot.Keys
	dbs       []*sumdb.DB
	grpc      *grpc.Server
	health    *grpchealth.Server
	operator  ringmodv1.AdminServiceServer
	local     *admin.Local

	// Of a gateway.
	web          *http.Server
	reporter     *report.Reporter
	judged       judgement
	nodesReady   func() error // tells why no node can be asked
	followed     *purge.Follower
	nodesPrivate atomic.Pointer[string] // what they have told

	stopping atomic.Bool
	ending   chan struct{} // closed when the streams are to end
}

// New opens what a process needs and builds it; nothing runs yet.
func New(ctx context.Context, o *Options, m Machine, log *slog.Logger) (_ *Process, err error) {
	p := &Process{
		Options: o, machine: m, access: log, Listeners: m.Listeners, Metrics: prometheus.NewRegistry(), pool: &wire.Pool{}, orders: refresh.New(),
		ending: make(chan struct{}),
	}
	defer func() {
		if err != nil {
			p.Close()
		}
	}()
	if p.Listeners == nil {
		if p.Listeners, err = o.listen(ctx, log); err != nil {
			return nil, err
		}
	}
	p.closers = append(p.closers, p.Listeners.close)
	p.Metrics.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), counts.Live(p.tellFacts))
	p.metrics = node.NewMetrics(p.Metrics)
	if o.Node {
		err = p.openNode(ctx, log)
	} else {
		p.Purges = purge.NewSet()
		err = p.identify(ctx, log)
	}
	if err == nil && o.Gateway {
		err = p.openGateway()
	}
	if err == nil {
		p.Metrics.MustRegister(health.Metric(p.known))
	}
	p.admin = gateway.Server(gateway.Admin(p.Metrics, p.ready), p.log)
	return p, err
}

// identify gives the process its name, its view of the cluster, and its way to upstreams.
func (p *Process) identify(ctx context.Context, log *slog.Logger) (err error) {
	if p.creds, err = p.OpenCertificate(log); err != nil {
		return err
	}
	if p.creds != nil {
		p.NodeID = p.creds.Self().ID
		p.tasks = append(p.tasks, p.creds.Run)
	}
	if p.ID, err = p.identity(); err != nil {
		return err
	}
	p.log = log.With("node", p.ID)
	p.trace(ctx)
	if err := p.meet(); err != nil { //nolint:contextcheck // members are met later, with the context of Run
		return err
	}
	p.bePolite()
	p.via = "1.1 " + pseudonymOf(p.ID) + rand.Text()[:8]
	if p.outside = p.machine.Upstream; p.outside == nil {
		p.outside, err = p.upstreamClient()
	}
	return err
}

// Close releases what New has opened.
func (p *Process) Close() {
	for _, each := range slices.Backward(p.closers) {
		each()
	}
}

// Cut closes the sockets of a process that is to end as if it were killed: no other hears that
// it goes.
func (p *Process) Cut() { p.Listeners.close() }

// Run serves until ctx is done, the node has left or a part fails, then stops in order: the others
// hear that we go, no new connections, the streams that run, the fills that run.
// The end of now makes that short.
func (p *Process) Run(ctx, now context.Context, ready func()) error {
	var group errgroup.Group
	serving, failed := context.WithCancelCause(ctx)
	defer failed(nil)
	start := func(serve func() error) {
		group.Go(func() error {
			if err := serve(); err != nil && !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, grpc.ErrServerStopped) {
				failed(err)
				return err
			}
			return nil
		})
	}
	gossip, leave := context.WithCancel(context.WithoutCancel(ctx))
	defer leave()
	beside, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	start(func() error { return p.members.Run(gossip) })
	for _, each := range p.tasks {
		start(func() error { return each(beside) })
	}
	if p.Life != nil {
		start(func() error {
			err := p.Life.Run(serving)
			select {
			case <-p.Life.Gone():
				failed(nil)
			default:
			}
			return err
		})
	}
	p.serve(start)
	p.tell(ctx)
	ready()

	<-serving.Done()
	p.stopping.Store(true)
	p.log.InfoContext(ctx, "stopping", "drain_ms", drainTime.Milliseconds())
	leave()
	p.drain(now)
	end()
	if err := group.Wait(); err != nil {
		return err
	}
	p.log.InfoContext(ctx, "stopped")
	return nil
}

func (p *Process) serve(start func(func() error)) {
	if p.web != nil {
		front := p.Listeners.HTTP
		if p.clients > 0 {
			front = gateway.Limit(p.web, front, p.clients)
		}
		start(func() error {
			if p.https != nil {
				return p.web.ServeTLS(gateway.RefuseHTTP(front, p.public, p.https.Name), "", "")
			}
			return p.web.Serve(front)
		})
	}
	if p.grpc != nil {
		start(func() error { return p.grpc.Serve(p.Listeners.GRPC) })
	}
	start(func() error { return p.admin.Serve(p.Listeners.Admin) })
}

// drain ends the servers and the node, at once when ctx ends.
func (p *Process) drain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, drainTime)
	defer cancel()
	if front, ok := p.Listeners.HTTP.(interface{ leave(ctx context.Context) }); ok {
		front.leave(ctx)
	}
	if p.web != nil {
		if err := p.web.Shutdown(ctx); err != nil {
			p.log.WarnContext(ctx, "cutting streams that did not finish", "err", err)
			_ = p.web.Close()
		}
	}
	if p.node != nil {
		p.drainNode(ctx)
	}
	_ = p.admin.Close()
}

// drainNode lets the calls that run finish, and then the fills.
func (p *Process) drainNode(ctx context.Context) {
	p.health.Shutdown()
	close(p.ending)
	hastenCalls := context.AfterFunc(ctx, p.grpc.Stop)
	defer hastenCalls()
	now, cancel := context.WithCancel(ctx)
	cancel()
	var ending errgroup.Group
	ending.Go(func() error {
		hasten := context.AfterFunc(ctx, func() { _ = p.node.Run(now, 0) })
		defer hasten()
		return p.node.Run(now, FillGrace)
	})
	p.grpc.GracefulStop()
	_ = ending.Wait()
}

// canServe tells why the requests of developers should go elsewhere.
func (p *Process) canServe() error {
	if p.stopping.Load() {
		return errors.New("stopping")
	}
	if p.nodesReady != nil {
		return p.nodesReady()
	}
	return nil
}

// ready tells why a roll-out should wait for this process.
func (p *Process) ready() error {
	if err := p.canServe(); err != nil || p.Life == nil {
		return err
	}
	if err := p.disk.Dead(); err != nil {
		return err
	}
	return p.Life.Ready()
}

// drop removes from memory what has just been purged.
func (p *Process) drop(purged func(name string) bool) {
	for _, each := range p.drops {
		each(purged)
	}
}

// Version is the module version that was built, or the commit where there is
// none.
func Version() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	if v := info.Main.Version; v != "" && v != "(devel)" {
		return v
	}
	for _, setting := range info.Settings {
		if setting.Key == "vcs.revision" && len(setting.Value) >= 12 {
			return "devel-" + setting.Value[:12]
		}
	}
	return "devel"
}
