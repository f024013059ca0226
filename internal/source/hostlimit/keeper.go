package hostlimit

import (
	"cmp"
	"context"
	"log/slog"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	exchangeTimeout = 2 * time.Second // per peer
	maxExchanges    = 64              // maximum concurrent exchanges
	syncInterval    = 15 * time.Second
	retryDelay      = 5 * time.Second // after a failed exchange
	maxHolds        = 1024            // maximum host states per message
	maxHostNameLen  = 255             // bytes
	maxAccountLen   = 1024
)

// Nodes provides connections to the other nodes. *conns.Set implements it.
type Nodes interface {
	Conn(id string) (grpc.ClientConnInterface, error)
	Usable(id string) bool
}

// KeeperConfig configures a Keeper.
type KeeperConfig struct {
	Self, Region string // this node's ID and region
	Hosts        *Hosts
	// View returns the current placement, or nil. Changed returns a channel that is closed when the
	// placement changes or a member comes up. See member.Membership.
	View    func() *ring.View
	Changed func() <-chan struct{}
	Nodes   Nodes
	// Seeded indicates that other nodes are expected. Upstream requests then wait until the first
	// exchange with a peer completes, for at most 5 seconds.
	Seeded bool
	Logger *slog.Logger // optional
}

// Keeper synchronizes host states between nodes. It sends changes immediately. It fetches all
// states from each node that comes up, and from a random node every 15 s in case of lost messages.
type Keeper struct {
	cfg   KeeperConfig
	log   *slog.Logger
	peers peersync.Cluster
	ready *work.Latch // opened when upstream requests may start
}

// NewKeeper returns a Keeper. It must be called before cfg.Hosts is used. It does no I/O.
func NewKeeper(cfg KeeperConfig) *Keeper {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	k := &Keeper{
		cfg: cfg, log: cfg.Logger, ready: work.NewLatch(),
		peers: peersync.Cluster{Self: cfg.Self, Region: cfg.Region, View: cfg.View, Changed: cfg.Changed, Nodes: cfg.Nodes, Seeded: cfg.Seeded},
	}
	if cfg.Seeded {
		cfg.Hosts.ready = k.ready.Opened()
	}
	return k
}

// Run shares host states with the other nodes until ctx is done.
func (k *Keeper) Run(ctx context.Context) error {
	var group errgroup.Group
	group.SetLimit(1 + maxExchanges)
	group.Go(func() error {
		k.peers.Run(ctx, peersync.Loop{
			Task:     "host-limits",
			Exchange: func(ctx context.Context, m ring.Member) error { return k.exchange(ctx, m, &ringmodv1.HostsRequest{}) },
			Retry:    retryDelay, Sample: syncInterval, Parallel: maxExchanges, Ready: k.ready,
		})
		return nil
	})
	for work.Await(ctx, k.cfg.Hosts.wake) {
		k.broadcast(ctx, &group)
	}
	return group.Wait()
}

// broadcast sends changed host states to the other nodes. Nodes in other regions receive only the
// states of throttled hosts.
func (k *Keeper) broadcast(ctx context.Context, group *errgroup.Group) {
	regional, accounts := encodeAll(k.cfg.Hosts.takeChanges())
	global := sliceutil.Filter(regional, func(hold *ringmodv1.HostHold) bool { return hold.GetState() == wireStates[Held] })
	for _, m := range k.peers.Usable() {
		req := &ringmodv1.HostsRequest{Holds: limitHolds(global), AccountHolds: limitHolds(accounts)}
		if m.Region == k.cfg.Region {
			req.Holds = limitHolds(regional)
		}
		if len(req.GetHolds())+len(accounts) > 0 {
			group.Go(func() error {
				_ = k.exchange(ctx, m, req) // a later exchange makes up for a failure
				return nil
			})
		}
	}
}

func (k *Keeper) exchange(ctx context.Context, m ring.Member, req *ringmodv1.HostsRequest) error {
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	conn, err := k.cfg.Nodes.Conn(m.ID)
	if err != nil {
		return err
	}
	start := time.Now() // count the peer's backoffs from before the call, so that its latency never extends them
	resp, err := ringmodv1.NewPeerServiceClient(conn).Hosts(ctx, req)
	if err != nil {
		k.log.DebugContext(ctx, "failed to exchange upstream host states with peer", "peer", m.ID, "err", err)
		return err
	}
	k.cfg.Hosts.Learn(start, decode(resp.GetHolds(), m.Region == k.cfg.Region))
	k.learnAccounts(start, resp.GetAccountHolds())
	k.ready.Open()
	return nil
}

// Exchange implements PeerService.Hosts. It merges the caller's states and returns the hosts that
// are throttled or down. It forwards nothing, because the caller notifies every node itself.
func (k *Keeper) Exchange(_ context.Context, req *ringmodv1.HostsRequest) (*ringmodv1.HostsResponse, error) {
	k.cfg.Hosts.Learn(time.Now(), decode(req.GetHolds(), true))
	k.learnAccounts(time.Now(), req.GetAccountHolds())
	hosts, accounts := encodeAll(k.cfg.Hosts.all())
	hosts = sliceutil.Filter(hosts, func(hold *ringmodv1.HostHold) bool { return hold.GetState() != wireStates[OK] })
	return &ringmodv1.HostsResponse{Holds: limitHolds(hosts), AccountHolds: limitHolds(accounts)}, nil
}

func (k *Keeper) learnAccounts(at time.Time, all []*ringmodv1.HostHold) {
	for _, p := range limitHolds(all) {
		if holds := decode([]*ringmodv1.HostHold{p}, false); len(holds) > 0 && len(p.GetAccount()) <= maxAccountLen {
			k.cfg.Hosts.Host(holds[0].Host, Repository).learn(at, p.GetAccount(), holds[0])
		}
	}
}

func limitHolds(all []*ringmodv1.HostHold) []*ringmodv1.HostHold {
	return all[:min(len(all), maxHolds)]
}

// encodeAll returns the states of the hosts, and separately the paused accounts of code hosts. Releases
// before 0.9.0 ignore the latter, which they would otherwise apply to the whole host.
func encodeAll(all []*Host) (hosts, accounts []*ringmodv1.HostHold) {
	for _, h := range all {
		isProxy, pauses := h.queue.kind() == Proxy, h.pauses()
		hold := h.current()
		isOwnProblem := hold.State == Down && h.distrusted.Load()
		if !isOwnProblem && (isProxy || hold.State == Down || len(pauses) == 0) {
			hosts = append(hosts, encode(hold))
		}
		for name, hold := range pauses {
			if p := encode(hold); name != "" || !isProxy {
				p.Account = name
				accounts = append(accounts, p)
			}
		}
	}
	return hosts, accounts
}

var wireStates = map[State]ringmodv1.HostState{
	OK: ringmodv1.HostState_HOST_STATE_OK, Held: ringmodv1.HostState_HOST_STATE_HELD, Down: ringmodv1.HostState_HOST_STATE_DOWN,
}

// WireState converts s to its protobuf representation.
func WireState(s State) ringmodv1.HostState { return wireStates[s] }

func encode(hold Hold) *ringmodv1.HostHold {
	p := &ringmodv1.HostHold{Host: hold.Host, State: wireStates[hold.State], Left: durationpb.New(hold.Left)}
	if hold.Error != nil {
		p.Error = wire.Detail(hold.Error)
	}
	return p
}

// decode converts host states from their wire form. It skips invalid host names and, unless
// sameRegion is set, hosts that are not throttled.
func decode(all []*ringmodv1.HostHold, sameRegion bool) []Hold {
	var holds []Hold
	for _, p := range limitHolds(all) {
		hold := Hold{Host: p.GetHost(), Left: max(p.GetLeft().AsDuration(), 0)}
		for state, wireState := range wireStates {
			if wireState == p.GetState() {
				hold.State = state
			}
		}
		if hold.State != OK {
			hold.Error = holdError(hold, p.GetError())
		}
		isName := hold.Host != "" && len(hold.Host) <= maxHostNameLen && !strings.ContainsAny(hold.Host, "/ \n\t")
		if isName && (sameRegion || hold.State == Held) {
			holds = append(holds, hold)
		}
	}
	return holds
}

// holdError converts the error that a peer reported for a host. It never yields NotFound or Gone.
func holdError(hold Hold, detail *ringmodv1.ErrorDetail) *cacheapi.Error {
	e := &cacheapi.Error{Reason: cacheapi.Broken, Source: hold.Host, Text: wire.Line(detail.GetText())}
	switch {
	case hold.State == Held:
		e.Reason, e.RetryAfter = cacheapi.Busy, detail.GetRetryAfter().AsDuration()
	case detail.GetReason() == ringmodv1.Reason_REASON_UPSTREAM_SLOW:
		e.Reason = cacheapi.Slow
	}
	return e
}
