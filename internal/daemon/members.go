package daemon

import (
	"context"
	"log/slog"
	"path/filepath"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/node/member"
	"github.com/ringmod/ringmod/node/polite"
	"github.com/ringmod/ringmod/node/purge"
)

// membershipFile keeps epoch and last known members in the data folder.
const membershipFile = "members.json"

// members is the cluster as this process sees it, by gossip or from a node.
type members interface {
	conns.View
	member.Table
	member.Observed

	Changed() <-chan struct{}
	// Run ends with a goodbye to the others.
	Run(ctx context.Context) error
}

// OpenCertificate opens the certificate of the process, if there is one: nil is none.
func (o *Options) OpenCertificate(log *slog.Logger) (*identity.Credentials, error) {
	if o.PeerCert == "" {
		return nil, nil //nolint:nilnil // its methods work on nil
	}
	self := identity.Identity{Cluster: o.Cluster, Role: identity.Gateway, ID: o.NodeID}
	if o.Node {
		self.Role = identity.Node
	}
	creds, err := identity.Open(identity.Config{Cert: o.PeerCert, Key: o.PeerKey, CA: o.PeerCA, Self: self, Logger: log})
	if err != nil {
		return nil, settings.Usagef("%w", err)
	}
	return creds, nil
}

// meet prepares to find the other members, and to speak to them.
func (p *Process) meet() (err error) {
	if !p.Node {
		p.followed = &purge.Follower{Set: p.Purges, Region: p.Region, Told: p.drop, Self: p.ID, Refreshes: p.orders, Logger: p.log, OnPrivate: p.hearPrivate, OnArchive: p.nodesArchive.Store}
	}
	if p.Gossips() {
		p.Membership, err = p.newMembership()
		p.members = p.Membership
	} else {
		p.members, err = member.NewFollower(member.FollowerConfig{
			Cluster: p.Cluster, From: p.ViewFrom, Credentials: p.creds.Client, OnTombstones: p.followed.Take, OnPrivate: p.hearPrivate, OnArchive: p.nodesArchive.Store, Self: p.ID,
			Refreshes: p.orders, Logger: p.log,
		})
	}
	if err != nil {
		return settings.Usagef("%w", err)
	}
	p.Metrics.MustRegister(member.NewCollector(p.members))
	p.sync = member.NewSyncer(p.members, func(id string) (grpc.ClientConnInterface, error) { return p.conns.Conn(id) }, p.log)
	p.conns = conns.New(conns.Config{
		Self: p.ID, Region: p.Region, View: p.members, Credentials: p.creds.Client, Dial: p.machine.Dial, Pool: p.pool,
		OnView: p.sync.Observe, RTT: p.rtt, Tracers: p.tracers, Metrics: p.Metrics, Logger: p.log,
	})
	p.tasks = append(p.tasks, p.conns.Run, p.sync.Run, p.checkRegion)
	if p.followed != nil && p.Membership != nil {
		p.followed.View, p.followed.Changed, p.followed.Nodes = p.members.View, p.members.Changed, p.conns
		p.tasks = append(p.tasks, p.followed.Run)
	}
	return nil
}

// rtt is the distance of a member by gossip, 0 where there is none.
func (p *Process) rtt(id string) time.Duration {
	if p.Membership == nil {
		return 0
	}
	return p.Membership.RTT(id)
}

func (p *Process) newMembership() (*member.Membership, error) {
	cfg := member.Config{
		Cluster: p.Cluster, Spec: p.spec(), Transport: p.Listeners.Gossip, Advertise: p.advertise(), KeyFile: p.GossipKeyFile, Seeds: p.Join,
		Tombstones: p.Purges, Refreshes: p.orders, Private: p.Private, Archive: p.Archive != "" && p.Node, Version: Version(), NewView: p.machine.NewView, Logger: p.log,
	}
	addr := ""
	if p.Node {
		addr = reach(p.Listeners.GRPC, cfg.Advertise)
		cfg.State = member.FileState(filepath.Join(p.DataDir, membershipFile))
	}
	cfg.Entry = p.member(p.ID, addr)
	return member.New(cfg)
}

// bePolite makes what says when upstream hosts may be asked, by this process as a part of the cluster.
func (p *Process) bePolite() {
	share := func() float64 { return polite.ShareOfGateway(p.members.View()) }
	if p.Node {
		share = func() float64 { return polite.Share(p.members.View(), p.ID) }
	}
	p.hosts = polite.New(polite.Config{Rate: p.HostRate, AtOnce: p.HostRequests, Share: share, Logger: p.log})
	p.hosts.Register(p.Metrics)
}

// AwaitNodes waits until the process takes n nodes for up.
func (p *Process) AwaitNodes(ctx context.Context, n int) error {
	for {
		changed := p.members.Changed()
		up := 0
		for _, m := range p.members.View().Members() {
			if p.members.Up(m.ID) {
				up++
			}
		}
		if up >= n {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// caller returns the id of the member at the other end of a call.
func (p *Process) caller(ctx context.Context) string {
	if p.machine.Caller != nil {
		return p.machine.Caller(ctx)
	}
	id, _ := identity.Caller(ctx)
	return id.ID
}
