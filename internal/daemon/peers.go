package daemon

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/fanout"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Timeouts for a request to other nodes for the files of a module.
const (
	regionInventoryTimeout  = 500 * time.Millisecond
	clusterInventoryTimeout = 2 * time.Second
)

// usableConns fails immediately for nodes that are known to be down.
type usableConns struct{ *conns.Set }

// Conn implements fanout.Conns.
func (c usableConns) Conn(id string) (grpc.ClientConnInterface, error) {
	if !c.Usable(id) {
		return nil, fanout.ErrNoNode
	}
	return c.Set.Conn(id)
}

// otherNodes returns the other nodes that are up: those of this region, followed by the rest if
// allRegions is set.
func (b *base) otherNodes(allRegions bool) []string {
	var near, far []string
	for _, m := range b.members.View().Members() {
		switch {
		case m.ID == b.ID || !b.conns.Usable(m.ID):
		case m.Region == b.Region:
			near = append(near, m.ID)
		case allRegions:
			far = append(far, m.ID)
		}
	}
	return append(near, far...)
}

// inventories returns the files of a module on other nodes, and whether all nodes that are up responded.
func (n *NodeRole) inventories(ctx context.Context, path string, allRegions bool) (resolve.Inventory, bool) {
	if n.members.View() == nil {
		return nil, false
	}
	timeout := regionInventoryTimeout
	if allRegions {
		timeout = clusterInventoryTimeout
	}
	results := fanout.All(ctx, n.otherNodes(allRegions), fanout.Call[*ringmodv1.HeldResponse]{
		Conns: n.conns, Timeout: timeout, Logger: n.log,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (*ringmodv1.HeldResponse, error) {
			return ringmodv1.NewAdminServiceClient(conn).Held(ctx, &ringmodv1.HeldRequest{Name: path, Local: true, Describe: true})
		},
	})
	all, complete := resolve.Inventory{}, true
	for _, r := range results {
		complete = complete && r.Err == nil
		for _, v := range r.Value.GetDescribed() {
			all[v.GetVersion()] |= filesOf(v)
		}
	}
	return all, complete
}

func filesOf(v *ringmodv1.HeldVersion) (files resolve.Files) {
	if v.GetZip() {
		files |= resolve.Zip
	}
	if v.Mod == nil { // older nodes report only the zip, which the go command requests last
		return files | resolve.Info | resolve.Mod
	}
	if v.GetInfo() {
		files |= resolve.Info
	}
	if v.GetMod() {
		files |= resolve.Mod
	}
	return files
}
