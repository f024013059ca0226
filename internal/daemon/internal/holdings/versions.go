package daemon

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/fanout"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/peersync"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/modindex"
	"github.com/ringmod/ringmod/node/upstream"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Timeouts for listing or reading a module's files on other nodes, in this region or in all.
const (
	regionInventoryTimeout  = 500 * time.Millisecond
	clusterInventoryTimeout = 2 * time.Second
)

// usableConns is a connection set whose Conn fails immediately for a node that is not usable.
type usableConns struct{ *conns.Set }

// Conn implements fanout.Conns.
func (c usableConns) Conn(id string) (grpc.ClientConnInterface, error) {
	if !c.Usable(id) {
		return nil, fanout.ErrNoNode
	}
	return c.Set.Conn(id)
}

// inventories lists a module's files on other nodes and reports whether all calls succeeded.
func (b *base) inventories(ctx context.Context, path string, allRegions bool) (resolve.Inventory, bool) {
	return b.collectFiles(ctx, path, allRegions, func(resolve.Inventory) bool { return false })
}

// collectFiles is like b.inventories, but it stops early and reports success once enough(files)
// returns true for the files found so far.
func (b *base) collectFiles(ctx context.Context, path string, allRegions bool, enough func(resolve.Inventory) bool) (resolve.Inventory, bool) {
	if b.members.View() == nil {
		return nil, false
	}
	nodes, timeout := b.peers.Usable(), clusterInventoryTimeout
	if !allRegions {
		nodes, timeout = slices.DeleteFunc(nodes, func(m ring.Member) bool { return m.Region != b.Region }), regionInventoryTimeout
	}
	all, complete := resolve.Inventory{}, true
	for r := range fanout.Stream(ctx, peersync.IDs(nodes), fanout.Call[*ringmodv1.HeldResponse]{
		Conns:   b.conns,
		Timeout: timeout,
		Logger:  b.log,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (*ringmodv1.HeldResponse, error) {
			return ringmodv1.NewAdminServiceClient(conn).Held(ctx, &ringmodv1.HeldRequest{Name: path, Local: true, Describe: true})
		},
	}) {
		complete = complete && r.Err == nil
		for _, v := range r.Value.GetDescribed() {
			all[v.GetVersion()] |= filesOf(v)
		}
		if enough(all) {
			return all, true
		}
	}
	return all, complete
}

// regions lets a node find a module's versions and files in all regions; see node.Node.UseRegions.
type regions struct {
	b        *base
	modules  *modindex.Keeper
	archives bool // the node writes to an archive
}

// Indexed returns the versions of a module in this node's module index.
func (r regions) Indexed(path string) ([]string, bool) { return r.modules.Versions(path) }

// Locate lists a module's files on the usable nodes of all regions. It stops early once
// enough(files) returns true for the files found so far.
func (r regions) Locate(ctx context.Context, path string, enough func(resolve.Inventory) bool) (resolve.Inventory, bool) {
	return r.b.collectFiles(ctx, path, true, enough)
}

// Read returns a small object and its age from the first node that has it. It queries all usable
// nodes, because an imported file exists only on the importing node until the replicas pull it.
func (r regions) Read(ctx context.Context, t target.Target) ([]byte, time.Duration, error) {
	type content struct {
		data []byte
		age  time.Duration
	}
	err := fanout.ErrNoNode
	for result := range fanout.Stream(ctx, r.b.peers.UsableIDs(), fanout.Call[content]{
		Timeout: clusterInventoryTimeout,
		Logger:  r.b.log,
		Remote: func(ctx context.Context, _ grpc.ClientConnInterface, id string) (content, error) {
			obj, err := r.Peek(ctx, id, t)
			if err != nil {
				return content{}, err
			}
			defer obj.Body.Close()
			data, err := obj.ReadAll(upstream.Limit(t.Kind))
			return content{data, obj.Age}, err
		},
	}) {
		if err = result.Err; err == nil {
			return result.Value.data, result.Value.age, nil
		}
	}
	return nil, 0, err
}

func filesOf(v *ringmodv1.HeldVersion) (files resolve.Files) {
	if v.GetZip() {
		files |= resolve.Zip
	}
	if v.Mod == nil { // an older release reports only the zip; assume that the node has the .info and .mod, which the go command requests first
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
