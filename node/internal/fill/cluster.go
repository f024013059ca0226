package fill

import (
	"context"
	"slices"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/internal/route"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Cluster finds files on the other nodes of all regions. *holdings.Cluster implements it.
type Cluster interface {
	// Holdings returns each node's state of the given files of one version, in their order. If complete is set, it waits longer.
	// It also returns an error if a node that did not respond may have one of them.
	Holdings(ctx context.Context, complete bool, files ...target.Target) (map[string][]*ringmodv1.Holding, error)
	// Peek opens a node's copy.
	Peek(ctx context.Context, node string, t target.Target) (*cacheapi.Object, error)
	// IsPublishing reports whether this node is publishing the zip t.
	IsPublishing(t target.Target) bool
	// WasPurged reports whether the version of t has ever been purged.
	WasPurged(t target.Target) bool
	// MayHaveUnreachableCopy reports whether a node that does not respond may have t.
	MayHaveUnreachableCopy(ctx context.Context, t target.Target) bool
	// IsMissUncertain reports whether another replica may have t although this node lacks it.
	IsMissUncertain(t target.Target) bool
}

// holding is one node's state of a candidate's file and of its sibling.
type holding struct {
	node          string
	file, sibling *ringmodv1.Holding
}

func (h holding) hasFile() bool    { return h.file.GetCopy() != nil }
func (h holding) hasSibling() bool { return h.sibling.GetCopy() != nil }

// holdings is Cluster.Holdings for c and its sibling.
func (f *Fills) holdings(ctx context.Context, complete bool, c candidate) ([]holding, error) {
	if f.Cluster == nil {
		return nil, nil
	}
	byNode, err := f.Cluster.Holdings(ctx, complete, c.target, c.sibling)
	var all []holding
	for node, files := range byNode {
		all = append(all, holding{node, files[0], files[1]})
	}
	return all, err
}

// isFirstCopyArriving reports whether no node has the file, and one is filling it or the first copy of its sibling.
func isFirstCopyArriving(all []holding) bool {
	if slices.ContainsFunc(all, holding.hasFile) {
		return false
	}
	hasSibling := slices.ContainsFunc(all, holding.hasSibling)
	return slices.ContainsFunc(all, func(h holding) bool { return h.file.GetFilling() || (h.sibling.GetFilling() && !hasSibling) })
}

// IsPublishing is Cluster.IsPublishing, or false without a cluster.
func (f *Fills) IsPublishing(t target.Target) bool {
	return f.Cluster != nil && f.Cluster.IsPublishing(t)
}

// mayBeElsewhere reports whether the other regions must be searched for t, because they may have
// other content than upstream has now.
func (f *Fills) mayBeElsewhere(ctx context.Context, t target.Target) bool {
	if f.Files.IsPrivate(t) { // its tag may have moved
		return true
	}
	if f.Records == nil || f.database(t) != nil {
		return false
	}
	// A public proxy's content does not change, but an import can differ from it.
	hashes, err := f.Records.Hashes(ctx, t)
	if zip, _ := t.Sibling(target.Zip); err == nil && len(hashes) == 0 && t.Kind != target.Zip { // 0.4.0 records only zips
		hashes, err = f.Records.Hashes(ctx, zip)
	}
	return len(hashes) > 0 || err != nil
}

// useAnyCopy passes an unverified file from a node of any region to use, and reports whether that succeeded.
// If not, unreadable reports whether a node still has a copy.
// It searches all regions because an import can arrive in any of them, and upstream may have other content.
func (f *Fills) useAnyCopy(ctx context.Context, t target.Target, use func(*route.Supply) error) (used, unreadable bool) {
	if f.Cluster == nil || t.Kind == target.Info || !f.mayBeElsewhere(ctx, t) {
		return false, false
	}
	holdings, _ := f.Cluster.Holdings(ctx, false, t)
	for node, files := range holdings {
		if files[0].GetCopy() == nil {
			continue
		}
		obj, err := f.Cluster.Peek(ctx, node, t)
		if err == nil {
			obj.Source = cacheapi.Region
			err = use(route.NodeSupply(obj))
			_ = obj.Body.Close()
		}
		if err == nil {
			return true, false
		}
		unreadable = unreadable || !cacheapi.ReasonOf(err).Absent()
	}
	return false, unreadable
}

// mayHaveUnreachableCopy reports whether a node that does not respond may have t. The module index names
// only zips, but the hash of a private .mod file is recorded too.
func (f *Fills) mayHaveUnreachableCopy(ctx context.Context, t target.Target) bool {
	if f.Cluster == nil {
		return false
	}
	if mod, _ := t.Sibling(target.Mod); t.Kind != target.Zip && f.Records != nil && f.Files.IsPrivate(t) {
		if hashes, err := f.Records.Hashes(ctx, mod); err != nil || len(hashes) > 0 {
			_, err := f.Cluster.Holdings(ctx, false, t)
			return err != nil
		}
	}
	return f.Cluster.MayHaveUnreachableCopy(ctx, t)
}
