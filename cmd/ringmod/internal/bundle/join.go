package bundle

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/rpc/tunnel"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// join returns a client that routes requests like a gateway in the region of the member at --addr.
// The caller must call stop.
func (w *Warmer) join(ctx context.Context) (_ objectGetter, stop func(), err error) {
	name, region, err := w.discover(ctx)
	if err != nil {
		return nil, nil, err
	}
	creds, err := w.Credentials()
	if err != nil {
		return nil, nil, err
	}
	w.members, err = member.NewFollower( //nolint:contextcheck // the Follower connects later, using the context passed to Run
		member.FollowerConfig{Cluster: name, From: w.Addrs(), Credentials: creds.Client})
	if err != nil {
		return nil, nil, err
	}
	entry, err := w.Dial()
	if err != nil {
		return nil, nil, err
	}
	runCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var group errgroup.Group
	start := func(run func(context.Context) error) { group.Go(func() error { return run(runCtx) }) }
	stop = func() {
		cancel()
		_ = group.Wait()
		_ = entry.Close()
	}
	start(creds.Run)
	start(w.members.Run)
	if !work.AwaitFor(ctx, w.members.Joined(), w.Timeout) {
		stop()
		return nil, nil, cmp.Or(ctx.Err(), fmt.Errorf("%s did not return the cluster membership within %v; increase --timeout", w.Addr, w.Timeout))
	}
	cfg := conns.Config{Self: "warm", Region: region, View: w.members, Credentials: creds.Client}
	if direct, all := reachable(ctx, cfg); !all {
		cfg.Dial = dialThrough(entry, direct)
	}
	w.peers = conns.New(cfg)
	nodes := cluster.New(cluster.Config{Cluster: name, Region: region, Peers: w.peers, View: w.members, Logger: slog.New(slog.DiscardHandler)})
	start(w.peers.Run)
	start(nodes.Run)
	return guardedGetter{nodes, w.PrivateGuard(ctx)}, stop, nil
}

// reachable returns the advertised addresses at which nodes respond, and whether that includes all running nodes.
func reachable(ctx context.Context, cfg conns.Config) (addrs []string, all bool) {
	peers := conns.New(cfg)
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { _ = peers.Run(ctx) })
	up := sliceutil.Filter(cfg.View.View().Members(), func(m ring.Member) bool { return cfg.View.Up(m.ID) })
	var mu sync.Mutex // guards addrs
	work.Each(ctx, max(1, len(up)), up, func(m ring.Member) {
		if peers.Answers(ctx, m.ID) {
			mu.Lock()
			defer mu.Unlock()
			addrs = append(addrs, m.Addr)
		}
	})
	return addrs, len(addrs) == len(up)
}

// dialThrough returns a dialer that tunnels through entry, except to the addresses in direct.
func dialThrough(entry *admincmd.Conn, direct []string) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		if !slices.Contains(direct, addr) {
			if conn, err := tunnel.Dial(ctx, entry, addr); err == nil {
				return conn, nil
			}
		}
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}
}

// discover returns the cluster name and region of the member at --addr. Unless --sumdb is given, it
// also sets w.spec to that member's checksum database.
func (w *Warmer) discover(ctx context.Context) (name, region string, err error) {
	var view *ringmodv1.GetViewResponse
	local, err := admincmd.Call(ctx, w.Client, func(ctx context.Context, conn *admincmd.Conn) (_ *ringmodv1.StatusResponse, err error) {
		if view, err = ringmodv1.NewClusterServiceClient(conn).GetView(ctx, &ringmodv1.GetViewRequest{}); err != nil {
			return nil, err
		}
		return ringmodv1.NewAdminServiceClient(conn).Status(ctx, &ringmodv1.StatusRequest{Local: true})
	})
	if err != nil {
		return "", "", err
	}
	var self *ringmodv1.MemberStatus
	for _, m := range local.GetMembers() {
		self = m
	}
	if w.Database == "" {
		if w.spec, err = databaseOf(self); err == nil && w.spec.Off() {
			fmt.Fprintln(w.ErrOut, "The cluster has no checksum database, so no proofs are included.")
		}
	}
	return view.GetView().GetCluster(), self.GetMember().GetRegion(), err
}

// databaseOf returns a member's first checksum database, or the zero Spec if it has none.
func databaseOf(self *ringmodv1.MemberStatus) (sumdb.Spec, error) {
	all := self.GetReport().GetChecksumDatabases()
	if len(all) == 0 {
		return sumdb.Spec{}, nil
	}
	spec, err := sumdb.ParseSpec(cmp.Or(all[0].GetKey(), all[0].GetName()))
	if err != nil {
		return spec, fmt.Errorf("the member did not report the key of the checksum database %s; set --sumdb NAME+HASH+KEY", admincmd.Sanitize(all[0].GetName()))
	}
	return spec, nil
}
