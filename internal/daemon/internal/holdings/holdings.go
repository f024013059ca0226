package daemon

import (
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/fanout"
	"github.com/ringmod/ringmod/internal/peersync"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/archiver"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// completeHoldingsTimeout limits the wait for a node without which an import would fail.
const completeHoldingsTimeout = 10 * time.Second

// Holdings implements the interface Cluster of node/internal/fill.
func (r regions) Holdings(ctx context.Context, complete bool, files ...target.Target) (map[string][]*ringmodv1.Holding, error) {
	req, timeout := &ringmodv1.StatRequest{}, regionInventoryTimeout
	for _, t := range files {
		req.Targets = append(req.Targets, t.String())
	}
	if complete {
		timeout = completeHoldingsTimeout
	}
	var others, silent []string
	if r.b.members.View() != nil {
		others = peersync.IDs(r.b.peers.Others())
	}
	all := map[string][]*ringmodv1.Holding{}
	for _, result := range fanout.All(ctx, others, fanout.Call[*ringmodv1.StatResponse]{
		Conns: usableConns{r.b.conns}, Timeout: timeout, Logger: r.b.log,
		Remote: func(ctx context.Context, conn grpc.ClientConnInterface, _ string) (*ringmodv1.StatResponse, error) {
			return ringmodv1.NewCacheServiceClient(conn).Stat(ctx, req)
		},
	}) {
		if holdings := result.Value.GetHoldings(); len(holdings) == len(files) {
			all[result.ID] = holdings
		} else {
			silent = append(silent, result.ID)
		}
	}
	if r.b.Membership.JoinError() != nil {
		silent = append(silent, "the nodes in --join")
	}
	if !complete || len(silent) == 0 || r.archiveDecides(files[0]) {
		return all, nil
	}
	slices.Sort(silent)
	return all, &cache.Error{Reason: cache.Busy, Text: "cannot check that the cluster has no other content for this version: no response from " +
		textfmt.List(silent) + "; try again when all nodes are up, or remove lost ones with 'ringmod forget'"}
}

// archiveDecides reports whether an archive settles conflicts, and no node is known to have stored t's version.
func (r regions) archiveDecides(t target.Target) bool {
	versions, _ := r.Indexed(t.Path)
	return r.archives && !slices.Contains(versions, t.Version)
}

// Peek opens another node's copy of t.
func (r regions) Peek(ctx context.Context, node string, t target.Target) (*cache.Object, error) {
	return r.b.conns.Get(ctx, node, cache.Request{Target: t, Mode: cache.Peek, Hops: 1}, wire.Options{})
}

// publishingNode keeps a publisher from contradicting a copy that is not archived yet, and that a download would not find.
type publishingNode struct {
	*node.Node

	others  regions
	archive *archiver.Keeper
}

// BeginPublishing makes imports of zip's version wait on all nodes, until end is called.
func (n publishingNode) BeginPublishing(zip target.Target) (end func()) {
	n.others.b.publishing.Store(&zip, zip.String())
	return func() { n.others.b.publishing.Delete(&zip) }
}

// IsPublishing reports whether this node is publishing t.
func (r regions) IsPublishing(t target.Target) bool {
	for _, name := range r.b.publishing.Range {
		if name == t.String() {
			return true
		}
	}
	return false
}

// CheckCopies fails if such a copy of the zip or its .mod has another hash, or may exist on a node that is down.
func (n publishingNode) CheckCopies(ctx context.Context, zip target.Target, h1, modH1 string) error {
	holdings, err := n.settledHoldings(ctx, zip)
	for id, files := range holdings {
		for i, want := range []string{h1, modH1} {
			if cached := files[i].GetCopy().GetH1(); cached != "" && cached != want {
				err = &cache.Error{Reason: cache.Denied, Text: "node " + id + " has this version with a different go.mod or zip: publish a new version"}
			}
		}
	}
	if err == nil {
		return nil
	}
	if archived, _ := n.archive.Hash(ctx, zip); archived != "" {
		return nil
	}
	if obj, getErr := n.Get(ctx, cache.Request{Target: zip, Whole: true}); getErr == nil { // the publisher compares with it
		return obj.Body.Close()
	}
	return err
}

// settledHoldings returns each node's zip and .mod, after a short wait for an import that began before the publication.
func (n publishingNode) settledHoldings(ctx context.Context, zip target.Target) (map[string][]*ringmodv1.Holding, error) {
	mod, _ := zip.Sibling(target.Mod) // zip is valid
	isFilling := func(files []*ringmodv1.Holding) bool { return files[1].GetFilling() }
	for start := time.Now(); ; {
		all, err := n.others.Holdings(ctx, !n.others.archiveDecides(zip), zip, mod)
		own, _ := n.Holding(ctx, mod)
		all[n.others.b.ID] = []*ringmodv1.Holding{nil, own}
		settled := !slices.ContainsFunc(slices.Collect(maps.Values(all)), isFilling)
		if settled || time.Since(start) > clusterInventoryTimeout || work.Sleep(ctx, 50*time.Millisecond) != nil {
			return all, err
		}
	}
}
