package fill

import (
	"context"
	"slices"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/route"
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
	// MayBeStored reports whether the module index names t's version, or is unavailable.
	MayBeStored(t target.Target) bool
	// IsMissUncertain reports whether another replica may have t although this node lacks it.
	IsMissUncertain(t target.Target) bool
}

// holding is one node's state of the files of a version.
type holding struct {
	node  string
	files map[target.Kind]*ringmodv1.Holding
}

func (h holding) has(kind target.Kind) bool { return h.files[kind].GetCopy() != nil }

// holdings is the state of a version on the other nodes.
type holdings []holding

func (all holdings) have(kind target.Kind) bool {
	return slices.ContainsFunc(all, func(h holding) bool { return h.has(kind) })
}

// holdings is Cluster.Holdings for the files of t's version.
func (f *Fills) holdings(ctx context.Context, complete bool, t target.Target) (holdings, error) {
	if f.Cluster == nil {
		return nil, nil
	}
	files := []target.Target{t}
	for _, kind := range []target.Kind{target.Zip, target.Mod, target.Info} {
		if sibling, err := t.Sibling(kind); err == nil && kind != t.Kind {
			files = append(files, sibling)
		}
	}
	byNode, err := f.Cluster.Holdings(ctx, complete, files...)
	var all holdings
	for node, states := range byNode {
		h := holding{node, make(map[target.Kind]*ringmodv1.Holding, len(files))}
		for i, state := range states {
			h.files[files[i].Kind] = state
		}
		all = append(all, h)
	}
	return all, err
}

// isFirstCopyArriving reports whether no node has c, and one is filling it or the first copy of its sibling.
func isFirstCopyArriving(all holdings, c candidate) bool {
	if all.have(c.target.Kind) {
		return false
	}
	hasSibling := all.have(c.sibling.Kind)
	return slices.ContainsFunc(all, func(h holding) bool {
		return h.files[c.target.Kind].GetFilling() || (h.files[c.sibling.Kind].GetFilling() && !hasSibling)
	})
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

// mayDifferByRegion reports whether t is a public zip for which another region could be fetching other
// content, unless a record has fixed that. Its .mod and .info never wait for another region.
func (f *Fills) mayDifferByRegion(t target.Target) bool {
	return t.Kind == target.Zip && f.database(t) == nil && !f.Files.IsPrivate(t) && f.Routes.Regions() != nil
}

// mayHaveVerifiedCopy reports whether another region may have the zip t, for use if upstream's content is wrong.
func (f *Fills) mayHaveVerifiedCopy(t target.Target) bool {
	return t.Kind == target.Zip && f.database(t) != nil && f.Cluster != nil && f.Routes.Regions() != nil && f.Cluster.MayBeStored(t)
}

// expectedHash returns the recorded hash of the public file t, if a region that fetches its own misses should try
// upstream before the other regions' copies. No checksum database covers such a file, so the record takes its place.
func (f *Fills) expectedHash(ctx context.Context, t target.Target) string {
	isUnverified := f.Records != nil && f.database(t) == nil && t.Kind != target.Info
	if !isUnverified || f.Files.IsPrivate(t) || f.Routes.Upstream.Offline() {
		return ""
	}
	if regions := f.Routes.Regions(); regions == nil || !regions.FetchesOwnMisses() {
		return ""
	}
	if hashes, err := f.Records.Hashes(ctx, t); err == nil && len(hashes) == 1 {
		return hashes[0]
	}
	return ""
}

// useAnyCopy passes an unverified file from a node of any region to use, and reports whether that succeeded.
// If not, unreadable reports whether a node still has a copy.
// It searches all regions because an import can arrive in any of them, and upstream may have other content.
func (f *operation) useAnyCopy(ctx context.Context, t target.Target, use func(*route.Supply) error) (used, unreadable bool) {
	if t.Kind == target.Info && !f.isSharedByRegions(t) {
		return false, false
	}
	f.searchBeforeFetch(ctx, t)
	for _, h := range f.others {
		if !h.has(t.Kind) {
			continue
		}
		if f.acquireSearchSlot(ctx, t) != nil {
			return false, true
		}
		obj, err := f.Cluster.Peek(ctx, h.node, t)
		if err == nil {
			obj.Source = cacheapi.Region
			err = use(route.NodeSupply(obj))
			_ = obj.Body.Close()
		}
		if err == nil {
			if t.Kind == target.Mod && f.isSharedByRegions(t) && f.others.have(target.Info) {
				f.fillSibling(ctx, t, target.Info)
			}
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
