package daemon

import (
	"context"
	"path/filepath"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/controlplane/clusterstate"
	"github.com/ringmod/ringmod/internal/controlplane/seeds"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/version"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/privateguard"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// members is this process's view of the cluster, from gossip or from a node.
type members interface {
	conns.View
	member.Table
	member.Observed

	Changed() <-chan struct{}
	// Run keeps the view current. With gossip, it announces the shutdown before it returns.
	Run(ctx context.Context) error
}

// memberHooks are the fields of member.Config that depend on the process's role.
type memberHooks struct {
	mayForget func(context.Context, ring.Member) bool
	learned   func() member.LearnedPatterns
	newDisk   bool
}

// gatewayHooks never lets a gateway remove a node, because only nodes know whether others can replace it.
func gatewayHooks() memberHooks {
	return memberHooks{mayForget: func(context.Context, ring.Member) bool { return false }}
}

// nodeHooks calls the node, which is built after its membership but before that runs.
func nodeHooks(n *work.Late[*NodeRole], newDisk bool) memberHooks {
	return memberHooks{
		mayForget: func(ctx context.Context, m ring.Member) bool { return n.Get().mayForget(ctx, m) },
		learned:   func() member.LearnedPatterns { return n.Get().patterns.Learned() },
		newDisk:   newDisk,
	}
}

func (b *base) openMembership(ctx context.Context, hooks memberHooks) (err error) {
	if !b.Node {
		b.openState(ctx)
	}
	if b.Gossips() {
		b.Membership, err = b.newMembership(hooks) //nolint:contextcheck // the membership uses the context that is later passed to Run
		b.members = b.Membership
	} else {
		b.members, err = member.NewFollower(member.FollowerConfig{ //nolint:contextcheck // the follower uses the context that is later passed to Run
			Cluster:     b.Cluster,
			From:        b.ViewFrom,
			Saved:       b.state.SavedNodes(),
			Credentials: b.creds.Client,
			Dial:        b.machine.Dial,
			OnMessage:   b.follower.OnMessage,
			Self:        b.ID,
			Logger:      b.log,
		})
	}
	if err != nil {
		return settings.Usagef("%w", err)
	}
	b.Metrics.MustRegister(member.NewCollector(b.members))
	b.sync = member.NewSyncer(b.members, func(id string) (grpc.ClientConnInterface, error) { return b.conns.Conn(id) }, b.log)
	b.handover = &privateguard.Handover{Self: b.ID, Private: b.private, State: b.clusterState, Members: b.members}
	b.conns = conns.New(conns.Config{
		Self:            b.ID,
		Region:          b.Region,
		View:            b.members,
		Credentials:     b.creds.Client,
		Dial:            b.machine.Dial,
		DialOptions:     b.machine.DialOptions,
		Pool:            b.pool,
		OnView:          b.sync.Observe,
		Guard:           b.handover.Get,
		FromOtherRegion: b.meter.AddOtherRegion,
		RTT:             b.rtt,
		Tracers:         b.tracers,
		Metrics:         b.Metrics,
		Logger:          b.log,
	})
	b.handover.Conns = b.conns
	b.peers = peersync.Cluster{
		Self:    b.ID,
		Region:  b.Region,
		View:    b.members.View,
		Changed: b.members.Changed,
		Nodes:   b.conns,
		Seeded:  len(b.Join) > 0,
	}
	b.run("connections", b.conns.Run)
	b.run("view-sync", b.sync.Run)
	b.run("region-check", b.checkRegion)
	if !b.Node {
		b.followNodes()
	}
	return nil
}

// openState restores the saved cluster state of a gateway without a node, and sets up its updates.
func (b *base) openState(ctx context.Context) {
	addrs, _ := b.Seeds()
	b.state = clusterstate.Open(ctx, clusterstate.Config{
		Dir: b.CacheDir, Cluster: b.Cluster, Seeds: addrs, Gossip: b.Gossips(), HTTPAddr: b.HTTPAddr, Edge: b.IsEdge(), Purges: b.Purges,
		Private: b.private, Shared: b.settings, Logger: b.log,
	})
	b.follower = &purge.Follower{Set: b.Purges, Region: b.Region, Told: b.drop, Self: b.ID, Logger: b.log}
	b.follower.OnMessage = func(ctx context.Context, msg *ringmodv1.WatchViewResponse) {
		b.follower.Take(ctx, msg.GetTombstones())
		b.refreshes.Hear(ctx, b.log, msg.GetRefreshes())
		b.state.Receive(msg, b.members.Members())
		if b.Membership != nil {
			b.Membership.NoticeRestart(msg.GetView())
		}
	}
}

// followNodes adds the tasks that keep the cluster state current.
func (b *base) followNodes() {
	checker := seeds.Checker{Self: b.ID, Gossips: b.Gossips(), Members: b.members.Members, Usable: b.conns.Usable, Dial: b.machine.Dial, Logger: b.log}
	checker.Seeds, checker.Flag = b.Seeds()
	b.run("seed-check", checker.Run)
	b.run("gateway-state", func(ctx context.Context) error { return b.state.Save(ctx, b.members) })
	b.run("settings-survey", func(ctx context.Context) error { return b.state.Survey(ctx, b.members, b.conns) })
	if b.Membership == nil {
		return
	}
	b.follower.View, b.follower.Changed, b.follower.Nodes = b.members.View, b.members.Changed, b.conns
	b.run("node-watch", b.follower.Run)
	b.run("rejoin", func(ctx context.Context) error {
		b.Membership.JoinAny(ctx, b.state.SavedNodes())
		return nil
	})
}

// rtt returns the round-trip time to a member as measured by gossip, or 0.
func (b *base) rtt(id string) time.Duration {
	if b.Membership == nil {
		return 0
	}
	return b.Membership.RTT(id)
}

func (b *base) newMembership(hooks memberHooks) (*member.Membership, error) {
	cfg := member.Config{
		Cluster:    b.Cluster,
		Spec:       b.RingSpec(),
		Transport:  b.Listeners.Gossip,
		Advertise:  b.AdvertiseIP(),
		KeyFile:    b.GossipKeyFile,
		Seeds:      b.Join,
		MayForget:  hooks.mayForget,
		Learned:    hooks.learned,
		Tombstones: b.Purges,
		Refreshes:  b.refreshes,
		Private:    b.private.Own(),
		Archive:    b.Archive != "" && b.Node,
		Version:    version.String(),
		NewView:    b.machine.NewView,
		Logger:     b.log,
	}
	if b.ClusterKeyFile != "" {
		cfg.Keys = b.clusterGossipKeys
	} else if b.automaticGossipKey != nil {
		cfg.Keys = func() ([][]byte, error) { return [][]byte{b.automaticGossipKey}, nil }
	}
	addr := ""
	if b.Node {
		addr = advertisedAddr(b.Listeners.GRPC, cfg.Advertise)
		cfg.State = member.FileState(filepath.Join(b.DataDir, config.MembershipFile))
	}
	cfg.Entry = b.Entry(b.ID, addr)
	if hooks.newDisk {
		cfg.Entry = cfg.Entry.With(ring.NewDisk)
	}
	return member.New(cfg)
}

// AwaitNodes waits until at least n nodes are up in this process's view, or ctx ends.
func (b *base) AwaitNodes(ctx context.Context, n int) error {
	for {
		changed := b.members.Changed()
		if sliceutil.Count(peersync.IDs(b.members.View().Members()), b.members.Up) >= n {
			return nil
		}
		if !work.Await(ctx, changed) {
			return ctx.Err()
		}
	}
}

// caller returns the ID of the node that made a gRPC call, or "" if it is unknown. For other roles
// it returns a name that is not a valid ID, because the holder of a cluster key can claim any ID.
func (b *base) caller(ctx context.Context) string {
	if b.machine.Caller != nil {
		return b.machine.Caller(ctx)
	}
	id, known := identity.Caller(ctx)
	if known && id.Role != identity.Node {
		return id.String()
	}
	return id.ID
}

// usableConns is a connection set whose Conn fails immediately for a node that is not usable.
type usableConns struct{ *conns.Set }

// Conn implements fanout.Conns.
func (c usableConns) Conn(id string) (grpc.ClientConnInterface, error) {
	if !c.Usable(id) {
		return nil, fanout.ErrNoNode
	}
	return c.Set.Conn(id)
}
