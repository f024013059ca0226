package holdings

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Timeouts for listing or reading a module's files on other nodes, in this region or in all.
const (
	regionInventoryTimeout  = 500 * time.Millisecond
	clusterInventoryTimeout = 2 * time.Second
)

// Inventories lists a module's files on other nodes and reports whether all calls succeeded and,
// with allRegions, whether every partition has a usable replica.
func (c *Cluster) Inventories(ctx context.Context, path string, allRegions bool) (resolve.Inventory, bool) {
	files, complete := c.collectFiles(ctx, path, allRegions, func(resolve.Inventory) bool { return false })
	usable := func(m ring.Member) bool { return m.ID == c.Peers.Self || c.Peers.Nodes.Usable(m.ID) }
	return files, complete && (!allRegions || !peersync.LacksReplicas(c.Peers.View(), usable))
}

// collectFiles is like Inventories, but it stops early and reports success once enough(files)
// returns true for the files found so far.
func (c *Cluster) collectFiles(ctx context.Context, path string, allRegions bool, enough func(resolve.Inventory) bool) (resolve.Inventory, bool) {
	nodes, timeout := c.Peers.Usable(), clusterInventoryTimeout
	if !allRegions {
		nodes, timeout = slices.DeleteFunc(nodes, func(m ring.Member) bool { return m.Region != c.Peers.Region }), regionInventoryTimeout
	}
	all, complete := resolve.Inventory{}, true
	for r := range fanout.Stream(ctx, peersync.IDs(nodes), fanout.Call[*ringmodv1.HeldResponse]{
		Conns:   c.Conns,
		Timeout: timeout,
		Logger:  c.Logger,
		Remote:  fanout.Unary(ringmodv1.NewAdminServiceClient, ringmodv1.AdminServiceClient.Held, &ringmodv1.HeldRequest{Name: path, Local: true, Describe: true}),
	}) {
		complete = complete && r.Err == nil
		for _, v := range r.Value.GetDescribed() {
			all[v.GetVersion()] |= filesOf(v)
		}
		if enough(all) {
			return all, true
		}
	}
	if allRegions && (!complete || len(nodes) < len(c.Peers.Others())) {
		c.markUnreachable(ctx, all, path)
	}
	return all, complete
}

// markUnreachable marks the versions of a module that an unresponsive node may have. That need not be
// one of their replicas, because an import starts on any node.
func (c *Cluster) markUnreachable(ctx context.Context, all resolve.Inventory, path string) {
	mark := func(as resolve.Files, versions []string, known bool) {
		if !known {
			all[resolve.AnyVersion] |= as
		}
		for _, v := range versions {
			all[v] |= as
		}
	}
	zips, ok := c.Indexed(path)
	mark(resolve.Unreachable, zips, ok)
	mods, err := c.Retracting(ctx, path)
	mark(resolve.UnreachableMod, mods, err == nil)
}

// Indexed returns the versions of a module in this node's module index.
func (c *Cluster) Indexed(path string) ([]string, bool) { return c.Index(path) }

// Locate lists a module's files on the usable nodes of all regions. It stops early once
// enough(files) returns true for the files found so far.
func (c *Cluster) Locate(ctx context.Context, path string, enough func(resolve.Inventory) bool) (resolve.Inventory, bool) {
	return c.collectFiles(ctx, path, true, enough)
}

// Read returns a small object and its age from the first node that has it or, if it is mutable, from the one with the newest copy.
// It queries all usable nodes, because an imported file exists only on the importing node until the replicas pull it.
func (c *Cluster) Read(ctx context.Context, t target.Target) ([]byte, time.Duration, error) {
	type content struct {
		data []byte
		*cacheapi.Object
	}
	var newest content
	err := fanout.ErrNoNode
	for result := range fanout.Stream(ctx, c.Peers.UsableIDs(), fanout.Call[content]{
		Timeout: clusterInventoryTimeout,
		Logger:  c.Logger,
		Remote: func(ctx context.Context, _ grpc.ClientConnInterface, id string) (content, error) {
			obj, err := c.Peek(ctx, id, t)
			data, err := cacheapi.ReadAtMost(obj, err, upstream.Limit(t.Kind))
			return content{data, obj}, err
		},
	}) {
		if err = result.Err; err != nil {
			continue
		}
		if newest.Object == nil || result.Value.Age < newest.Age {
			newest = result.Value
		}
		if t.Kind.Immutable() {
			break
		}
	}
	if newest.Object == nil {
		return nil, 0, err
	}
	return newest.data, newest.Age, nil
}

func filesOf(v *ringmodv1.HeldVersion) (files resolve.Files) {
	if v.GetZip() {
		files |= resolve.Zip
	}
	if v.GetInfo() {
		files |= resolve.Info
	}
	if v.GetMod() {
		files |= resolve.Mod
	}
	return files
}
