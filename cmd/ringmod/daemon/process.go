// Package daemon assembles and runs one ringmod process: a node, a gateway or both.
//
// It validates the options, opens the listeners, builds the components, and starts and stops them in order. Readiness
// and status reports combine the states of those components. A Process consists of shared
// state (base) and a NodeRole, a gatewayRole or both. openNode and openGateway build the roles in
// steps. Each step is a method of base that takes the components it needs and returns new ones.
//
// Decisions about the process as a whole are also made here:
//
//   - the member's ID, its default addresses and directories, and which listeners need --insecure;
//   - the limits that follow from the machine's memory and open file limit;
//   - when /-/available passes, and how long a shutdown waits for downloads;
//   - when a node with an unreadable disk exits, and when it has room to replicate unused objects;
//   - whether a node that is down must stay a member, because it may have the last copy of a private pattern
//     or module.
//
// The subdirectories are the features that build on the gateway and node roles. They do not import this package,
// and nothing else under internal imports them or the roles.
package daemon

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/consistency/age"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	"github.com/ringmod/ringmod/node/jobs"
)

const (
	drainTime = 30 * time.Second // the longest that a stopping process waits for active streams
	fillGrace = 5 * time.Second  // the default of FillGrace

	// StopTime is the time to allow for a graceful stop.
	StopTime = drainTime + fillGrace
	// HandoverStopTime replaces it for a gateway that hands its socket over to the next process.
	HandoverStopTime = drainTime + StopTime
)

// FillGrace is how long a stopping node lets running fills continue before it cancels them.
var FillGrace = fillGrace

// Process is a ringmod process with its roles.
type Process struct {
	*base

	NodeRole *NodeRole    // nil unless Options.Node is set
	gateway  *gatewayRole // nil unless Options.Gateway is set
	admin    *http.Server

	// Scraped has Metrics and the cluster's health, for which it may call other nodes.
	Scraped prometheus.Gatherer
	Ages    *age.Client // nil without a gateway
}

// New opens the listeners and the data directory and builds the process. Run starts it.
func New(ctx context.Context, o *config.Options, m Machine, log *slog.Logger) (_ *Process, err error) {
	p := &Process{base: &base{
		Options:   o,
		machine:   m,
		accessLog: log,
		Listeners: m.Listeners,
		Metrics:   prometheus.NewRegistry(),
		pool:      &wire.Pool{},
		refreshes: refresh.New(),
		private:   privacy.New(o.Private),

		reportOutdated: work.NewSignal(),
	}}
	defer func() {
		if err != nil {
			p.Close()
		}
	}()
	if p.Listeners == nil {
		if p.Listeners, err = listen(ctx, o, m.Service, log); err != nil {
			return nil, err
		}
	}
	p.closers = append(p.closers, p.Listeners.close)
	p.Metrics.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), promutil.Live(p.collectMetrics))
	p.nodeMetrics = jobs.NewMetrics(p.Metrics)
	if o.Node {
		p.NodeRole, err = openNode(ctx, p.base, log)
	} else {
		p.Purges = purge.NewSet()
		if err = p.openMember(ctx, log, gatewayHooks()); err == nil {
			err = p.openUpstream(ctx, nil)
		}
	}
	if err == nil && o.Gateway {
		p.gateway, err = openGateway(p.base, p.nodeClient(), p.localStatus) //nolint:contextcheck // its handlers use the contexts of their requests
	}
	if err != nil {
		return nil, err
	}
	if p.creds != nil {
		p.watchLockout()
	}
	p.watchFiles()
	p.Scraped = p.addHealthMetrics(ctx)
	p.admin = gateway.Server(gateway.Admin(p.Scraped, p.ready), p.log)
	if p.gateway != nil {
		p.Ages = p.gateway.ages
		p.admin.Handler = p.gateway.withAvailable(p.admin.Handler)
	}
	return p, nil
}

func (p *Process) nodeClient() *nodeClient {
	if p.NodeRole != nil {
		return p.localNodeClient(p.NodeRole)
	}
	return p.remoteNodeClient()
}

// Close releases what New opened.
func (p *Process) Close() {
	for _, closer := range slices.Backward(p.closers) {
		closer()
	}
}

// CloseListeners simulates a kill: it closes the listeners without notifying other members.
func (p *Process) CloseListeners() { p.Listeners.close() }

// Run serves until ctx is done, the node has left the cluster or a component fails. It then
// notifies the other members, stops accepting connections, and waits for active streams and fills
// unless the abort context ends. It calls the ready function once the servers have started.
func (p *Process) Run(ctx, abort context.Context, ready func()) error {
	ctx = task.NewContext(ctx, &p.periodic)
	if p.gateway != nil && p.gateway.requests != nil {
		defer context.AfterFunc(ctx, func() { p.log.InfoContext(abort, "stopping once no slow download is running") })()
		var cancel context.CancelFunc
		ctx, cancel = p.gateway.requests.Postpone(ctx, abort, drainTime)
		defer cancel()
	}
	var group errgroup.Group
	serving, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	start := func(serve func() error) {
		group.Go(func() error {
			if err := serve(); err != nil && !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, grpc.ErrServerStopped) {
				stop(err)
				return err
			}
			return nil
		})
	}
	gossip, leave := context.WithCancel(context.WithoutCancel(ctx))
	defer leave()
	background, endTasks := context.WithCancel(context.WithoutCancel(ctx))
	defer endTasks()
	start(func() error { return namedTask{"membership", p.members.Run}.call(gossip) })
	for _, t := range p.tasks {
		start(func() error { return t.call(background) })
	}
	if n := p.NodeRole; n != nil {
		start(func() error {
			err := namedTask{"lifecycle", n.Life.Run}.call(serving)
			if work.IsClosed(n.Life.Gone()) {
				stop(nil)
			}
			return err
		})
		start(func() error { return n.server.grpc.Serve(p.Listeners.GRPC) })
	}
	if p.gateway != nil {
		start(p.gateway.serve)
	}
	start(func() error { return p.admin.Serve(p.Listeners.Admin) })
	p.logStartup(ctx)
	p.machine.Service.Ready()
	ready()

	<-serving.Done()
	p.stopping.Store(true)
	p.log.InfoContext(ctx, "stopping", "drain_ms", drainTime.Milliseconds())
	leave()
	if errors.Is(context.Cause(serving), ErrAddressChanged) { // streams to the old address cannot finish
		var cancel context.CancelFunc
		abort, cancel = context.WithTimeout(abort, fillGrace)
		defer cancel()
	}
	p.drain(abort)
	endTasks()
	if err := group.Wait(); err != nil {
		return err
	}
	p.log.InfoContext(ctx, "stopped")
	return nil
}

// drain stops the servers gracefully, or immediately when ctx ends.
func (p *Process) drain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, drainTime)
	defer cancel()
	if p.gateway != nil {
		p.gateway.drain(ctx)
	}
	if p.NodeRole != nil {
		p.NodeRole.drain(ctx)
	}
	_ = p.admin.Close()
}

// ready returns nil if the process is ready, as /readyz reports, or else the reason why it is not.
func (p *Process) ready() error {
	if p.stopping.Load() {
		return errStopping
	}
	if err := p.lockout.Err(); err != nil {
		return err
	}
	if p.gateway != nil {
		if err := p.gateway.ready(); err != nil {
			return err
		}
	}
	if p.NodeRole != nil {
		return p.NodeRole.ready()
	}
	return nil
}
