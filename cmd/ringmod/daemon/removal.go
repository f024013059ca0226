package daemon

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/node/replicaloss"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// cannotRefetch reports whether a module is lost together with its last replica.
func (b *base) cannotRefetch() bool { return b.upstream.Offline() && b.WritableArchive() == "" }

// watchReplication tracks whether this node has everything that the other replicas have.
func (n *NodeRole) watchReplication(r replication) {
	// A full node may have evicted objects that its partners keep. A pull that is still running would fail if
	// its source went down.
	isBehind := func() bool {
		return n.cannotRefetch() && (!n.disk.HasRoom() || r.copies.Receiving() && n.node.Fills() == 0)
	}
	n.run("replication-progress", func(ctx context.Context) error {
		return n.holdings.WatchProgress(ctx, n.members.Up, r.comparer.Progress, isBehind)
	})
}

// mayForget reports whether a node that is down can be removed without losing a private pattern or the
// last copy of a module.
func (n *NodeRole) mayForget(ctx context.Context, node ring.Member) bool {
	if !n.cannotRefetch() {
		return !slices.Contains(n.patterns.OnlyOn(n.members.Members()), node.ID)
	}
	status, err := n.admin.Status(ctx, &ringmodv1.StatusRequest{})
	return err == nil && health.MayForget(status, node)
}

func (n *NodeRole) trackPlacements(newDisk bool) *replicaloss.Tracker {
	tracker := replicaloss.Open(replicaloss.Config{
		Self: n.ID, Region: n.Region, View: n.members.View, Archives: n.WritableArchive() != "",
		Tables: n.disk.Tables(), Empty: newDisk, Changed: n.members.Changed, Logger: n.log,
		Status: func(ctx context.Context) (*ringmodv1.StatusResponse, error) {
			if len(n.presence.Gaps()) > 0 {
				return nil, errors.New("the node has not found all other nodes since it started")
			}
			return n.usableStatus(ctx), nil
		},
	})
	ringmodv1.RegisterPlacementServiceServer(n.server.services, tracker)
	n.run("placements", tracker.Run)
	return tracker
}

// usableStatus is like the operator's status, but calls only usable nodes. Redialing the others would leave their connections
// in backoff when they return.
func (n *NodeRole) usableStatus(ctx context.Context) *ringmodv1.StatusResponse {
	r := &ringmodv1.StatusResponse{View: n.Membership.Snapshot(), Regions: health.Regions(n.members.View(), n.members.Up)}
	reports := make(map[string]*ringmodv1.MemberReport)
	for _, result := range fanout.All(ctx, append(n.peers.UsableIDs(), n.ID), fanout.Call[*ringmodv1.StatusResponse]{
		Conns: n.allConns(), Timeout: 2 * time.Second, Logger: n.log,
		Remote: fanout.Unary(ringmodv1.NewAdminServiceClient, ringmodv1.AdminServiceClient.Status, &ringmodv1.StatusRequest{Local: true}),
	}) {
		for _, m := range result.Value.GetMembers() {
			reports[m.GetMember().GetId()] = m.GetReport()
		}
	}
	for _, m := range r.GetView().GetMembers() {
		r.Members = append(r.Members, &ringmodv1.MemberStatus{Member: m, Report: reports[m.GetId()]})
	}
	return r
}

// isNew reports whether no node has used disk before. Call it before any component writes to it.
func isNew(disk Disk) bool {
	rows, _, err := disk.Tables().Scan(usage.StateTable, "", 1)
	return err == nil && len(rows) == 0 && !disk.Tables().Stats().Rebuilding && hasNoModules(disk)
}

func hasNoModules(disk Disk) bool {
	modules, err := disk.ModulesFrom("", 1)
	return err == nil && len(modules) == 0
}
