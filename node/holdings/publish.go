package holdings

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/content"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/archiver"
	"github.com/ringmod/ringmod/node/publisher"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// PublishingNode keeps a publisher from contradicting a copy that is not archived yet, and that a download would not find.
type PublishingNode struct {
	Node    *node.Node
	Cluster *Cluster
	Records content.Records
	Archive *archiver.Keeper
}

var _ publisher.Copies = PublishingNode{}

// BeginPublishing makes imports of zip's version wait on all nodes, until end is called.
func (n PublishingNode) BeginPublishing(zip target.Target) (end func()) {
	n.Cluster.publishing.Store(&zip, zip.String())
	return func() { n.Cluster.publishing.Delete(&zip) }
}

// IsPublishing reports whether this node is publishing t.
func (c *Cluster) IsPublishing(t target.Target) bool {
	for _, name := range c.publishing.Range {
		if name == t.String() {
			return true
		}
	}
	return false
}

// CheckCopies fails if such a copy of the zip or its .mod has or had another hash, or may exist on a node that is down.
func (n PublishingNode) CheckCopies(ctx context.Context, zip target.Target, h1, modH1 string) error {
	holdings, err := n.settledHoldings(ctx, zip)
	for id, files := range holdings {
		for i, want := range []string{h1, modH1} {
			if cached := files[i].GetCopy().GetH1(); cached != "" && cached != want {
				err = &cacheapi.Error{Reason: cacheapi.Denied, Text: "node " + id + " has this version with a different go.mod or zip: publish a new version"}
			}
		}
	}
	mod, _ := zip.Sibling(target.Mod) // zip is valid
	if err = cmp.Or(err, n.checkRecord(ctx, zip, h1), n.checkRecord(ctx, mod, modH1)); err == nil {
		return nil
	}
	if archived, _ := n.Archive.Hash(ctx, zip); archived != "" {
		return nil
	}
	if obj, getErr := n.Node.Get(ctx, cacheapi.Request{Target: zip, Whole: true}); getErr == nil { // the publisher compares with it
		return obj.Body.Close()
	}
	return err
}

// checkRecord fails if t had another hash before its copies were evicted or lost.
func (n PublishingNode) checkRecord(ctx context.Context, t target.Target, h1 string) error {
	hashes, err := n.Records.Hashes(ctx, t)
	if err != nil {
		return err
	}
	if content.Accept(content.Evidence{Kind: t.Kind, Origin: content.Imported, Hash: h1, Record: content.Record{Hashes: hashes, Hash: h1}}) != content.Accepted {
		return &cacheapi.Error{Reason: cacheapi.Denied, Text: "the cluster has served this version with a different go.mod or zip: " +
			"publish a new version, or purge this one and lift the purge"}
	}
	return nil
}

// settledHoldings returns each node's zip and .mod, after a short wait for an import that began before the publication.
func (n PublishingNode) settledHoldings(ctx context.Context, zip target.Target) (map[string][]*ringmodv1.Holding, error) {
	mod, _ := zip.Sibling(target.Mod) // zip is valid
	isFilling := func(files []*ringmodv1.Holding) bool { return files[1].GetFilling() }
	for start := time.Now(); ; {
		all, err := n.Cluster.Holdings(ctx, !n.Cluster.archiveDecides(zip), zip, mod)
		own, _ := n.Node.Holding(ctx, mod)
		all[n.Cluster.Peers.Self] = []*ringmodv1.Holding{nil, own}
		settled := !slices.ContainsFunc(slices.Collect(maps.Values(all)), isFilling)
		if settled || time.Since(start) > clusterInventoryTimeout || work.Sleep(ctx, 50*time.Millisecond) != nil {
			return all, err
		}
	}
}
