package daemon

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/gateway/report"
	"github.com/ringmod/ringmod/internal/catalog/daily"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/config/reload"
	"github.com/ringmod/ringmod/internal/controlplane/checkin"
	"github.com/ringmod/ringmod/internal/controlplane/clusterstate"
	"github.com/ringmod/ringmod/internal/controlplane/lockout"
	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/source/prober"
	"github.com/ringmod/ringmod/internal/sys/localaddr"
	"github.com/ringmod/ringmod/internal/telemetry/otlp"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	"github.com/ringmod/ringmod/node/holdings"
	"github.com/ringmod/ringmod/node/jobs"
	"github.com/ringmod/ringmod/node/privateguard"
	"github.com/ringmod/ringmod/node/sourcecheck"
)

var errStopping = errors.New("stopping")

// base is the state that the roles of a process share.
type base struct {
	*config.Options

	ID         string // member ID
	Listeners  *Listeners
	Metrics    *prometheus.Registry
	Purges     *purge.Set
	Membership *member.Membership // nil for a gateway with --view-from

	machine     Machine
	log         *slog.Logger
	accessLog   *slog.Logger // omits the member ID, because the gateway adds it to each request's line
	tracers     trace.TracerProvider
	nodeMetrics *jobs.Metrics
	meter       daily.Meter
	daily       *daily.Keeper

	reportOutdated work.Signal // has the gateway send its report early

	automaticGossipKey []byte // nil unless gossip uses the automatic keys

	creds      *identity.Credentials // nil without mTLS
	members    members
	follower   *purge.Follower     // nil in a process with a node
	state      *clusterstate.State // nil in a process with a node
	patterns   *clusterstate.State // nil in a process without a node
	settings   *revisions.Store
	lockout    lockout.Tracker
	advertised localaddr.Advertised
	clientURL  string // empty without a gateway
	sync       *member.Syncer
	conns      *conns.Set
	peers      peersync.Cluster
	pool       *wire.Pool
	refreshes  *refresh.Orders
	private    *privacy.Modules
	handover   *privateguard.Handover

	hosts    *hostlimit.Hosts
	upstream *sourcecheck.Guarded
	prober   *prober.Prober // nil in a process without a node
	via      string         // Via header of upstream requests

	routing         *cluster.Cluster // nil in a process with a node
	checkIn         *checkin.Client  // likewise
	gatewayReporter *report.Reporter // nil without a gateway in this process

	drops    []func(func(name string) bool) // callbacks that discard in-memory state after a purge
	tasks    []namedTask                    // started by Process.Run; they run until the servers have stopped
	closers  []func()                       // called in reverse order
	files    reload.Monitor
	periodic task.Tracker
	stopping atomic.Bool

	holdings *holdings.Cluster // nil in a process without a node
}

// namedTask is a background task. An error stops the process.
type namedTask struct {
	name string // its profile label
	run  func(context.Context) error
}

// run adds a task that Process.Run starts.
func (b *base) run(name string, run func(context.Context) error) {
	b.tasks = append(b.tasks, namedTask{name, run})
}

// call runs t with its profile label.
func (t namedTask) call(ctx context.Context) (err error) {
	task.Run(ctx, t.name, func(ctx context.Context) { err = t.run(ctx) })
	return err
}

func (b *base) openMember(ctx context.Context, log *slog.Logger, hooks memberHooks) (err error) {
	if err := b.openMTLS(ctx, log); err != nil {
		return err
	}
	if err := b.findAdvertiseAddr(ctx, log); err != nil {
		return err
	}
	if b.Gateway {
		b.clientURL = b.findClientURL(ctx)
	}
	if b.ID, err = b.Identity(); err != nil {
		return err
	}
	b.log = log.With("node", b.ID)
	tracers, stopTracing := otlp.Start(ctx, b.ID, b.Region, b.log)
	b.tracers = tracers
	b.closers = append(b.closers, stopTracing)
	b.settings = b.newSettings() //nolint:contextcheck // the readiness check has its own timeout
	if err := b.openMembership(ctx, hooks); err != nil {
		return err
	}
	b.limitHosts()
	b.via = "1.1 " + pseudonymOf(b.ID) + rand.Text()[:8]
	return nil
}

func (b *base) drop(purged func(name string) bool) {
	for _, dropFunc := range b.drops {
		dropFunc(purged)
	}
}
