package holdings

import (
	"context"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/upstream"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Timeouts for listing or reading a module's files on other nodes, in this region or in all.
const (
	regionInventoryTimeout  = 500 * time.Millisecond
	clusterInventoryTimeout = 2 * time.Second
)

// Inventories lists a module's files on other nodes and reports whether all calls succeeded.
func (c *Cluster) Inventories(ctx context.Context, path string, allRegions bool) (resolve.Inventory, bool) {
	return c.collectFiles(ctx, path, allRegions, func(resolve.Inventory) bool { return false })
}

// collectFiles is like Inventories, but it stops early and reports success once enough(files)
// returns true for the files found so far.
func (c *Cluster) collectFiles(ctx context.Context, path string, allRegions bool, enough func(resolve.Inventory) bool) (resolve.Inventory, bool) {
	view := c.Peers.View()
	if view == nil {
		return nil, false
	}
	nodes, timeout := c.Peers.Usable(), clusterInventoryTimeout
	if !allRegions {
		nodes, timeout = slices.DeleteFunc(nodes, func(m ring.Member) bool { return m.Region != c.Peers.Region }), regionInventoryTimeout
	}
	all, complete, responded := resolve.Inventory{}, true, map[string]bool{c.Peers.Self: true}
	for r := range fanout.Stream(ctx, peersync.IDs(nodes), fanout.Call[*ringmodv1.HeldResponse]{
		Conns:   c.Conns,
		Timeout: timeout,
		Logger:  c.Logger,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (*ringmodv1.HeldResponse, error) {
			return ringmodv1.NewAdminServiceClient(conn).Held(ctx, &ringmodv1.HeldRequest{Name: path, Local: true, Describe: true})
		},
	}) {
		complete, responded[r.ID] = complete && r.Err == nil, r.Err == nil
		for _, v := range r.Value.GetDescribed() {
			all[v.GetVersion()] |= filesOf(v)
		}
		if enough(all) {
			return all, true
		}
	}
	if allRegions && (!complete || len(responded) < len(view.Members())) {
		versions, ok := c.Indexed(path)
		if !ok {
			all[""] = resolve.Unreachable // stands for any version
		}
		escapedPath, _ := module.EscapePath(path) // the index has only valid names
		for _, v := range versions {
			escapedVersion, _ := module.EscapeVersion(v)
			if some, _ := peersync.SilentReplicas(view, ring.OfVersion(escapedPath, escapedVersion), func(id string) bool { return responded[id] }); some {
				all[v] |= resolve.Unreachable
			}
		}
	}
	return all, complete
}

// Indexed returns the versions of a module in this node's module index.
func (c *Cluster) Indexed(path string) ([]string, bool) { return c.Index(path) }

// Locate lists a module's files on the usable nodes of all regions. It stops early once
// enough(files) returns true for the files found so far.
func (c *Cluster) Locate(ctx context.Context, path string, enough func(resolve.Inventory) bool) (resolve.Inventory, bool) {
	return c.collectFiles(ctx, path, true, enough)
}

// Read returns a small object and its age from the first node that has it. It queries all usable
// nodes, because an imported file exists only on the importing node until the replicas pull it.
func (c *Cluster) Read(ctx context.Context, t target.Target) ([]byte, time.Duration, error) {
	type content struct {
		data []byte
		*cache.Object
	}
	err := fanout.ErrNoNode
	for result := range fanout.Stream(ctx, c.Peers.UsableIDs(), fanout.Call[content]{
		Timeout: clusterInventoryTimeout,
		Logger:  c.Logger,
		Remote: func(ctx context.Context, _ grpc.ClientConnInterface, id string) (content, error) {
			obj, err := c.Peek(ctx, id, t)
			data, err := cache.ReadAtMost(obj, err, upstream.Limit(t.Kind))
			return content{data, obj}, err
		},
	}) {
		if err = result.Err; err == nil {
			return result.Value.data, result.Value.Age, nil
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
