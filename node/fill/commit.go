package fill

import (
	"context"
	"errors"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/fault"
)

// This file builds all files of a private version from one commit, although its tag may move.
//
// The stored .info names that commit, so the first request for any file begins with the .info. Once the regions
// have agreed on it, they need not agree on the other files: each would build the same ones. The .info only
// chooses what to fetch. Copies and recorded hashes still decide what is accepted; see checkContent.

// hasMovableTag reports whether t is the .mod or zip of a private version that a tag defines.
func (f *Fills) hasMovableTag(t target.Target) bool {
	return t.Kind != target.Info && f.Files.IsPrivate(t) && !module.IsPseudoVersion(t.Version)
}

// namesCommit reports whether t belongs to a pseudo-version from version control, which every node builds alike.
func (f *Fills) namesCommit(t target.Target) bool {
	return module.IsPseudoVersion(t.Version) && f.IsDirect(t.Path)
}

// mayHaveBeenStored reports whether the cluster has recorded one of the given files of t's version, or cannot tell.
func (f *Fills) mayHaveBeenStored(ctx context.Context, t target.Target, kinds ...target.Kind) bool {
	if f.Records == nil {
		return true
	}
	for _, kind := range kinds {
		file, _ := t.Sibling(kind)
		if hashes, err := f.Records.Hashes(ctx, file); err != nil || len(hashes) > 0 {
			return true
		}
	}
	return false
}

// useInfo makes the operation fetch from the commit that a .info file names, if any.
func (f *operation) useInfo(obj *cacheapi.Object, err error) error {
	data, err := cacheapi.ReadAtMost(obj, err, cacheapi.MaxText)
	if err == nil {
		f.info, f.options.VCS.Commit = data, target.CommitOf(data)
	}
	return err
}

// fixCommit reads the local .info of t's version. If the version is new to the cluster, it fills that file first.
func (f *operation) fixCommit(ctx context.Context, t target.Target) error {
	if !f.hasMovableTag(t) {
		return nil
	}
	info, _ := t.Sibling(target.Info)
	if f.useInfo(f.Files.Open(ctx, info)) == nil {
		return nil
	}
	mayFix := f.IsDirect(t.Path) && f.options.May(purpose.MakePermanent) && !f.Routes.Upstream.Offline()
	if !mayFix || f.mayHaveBeenStored(ctx, t, target.Mod, target.Zip) {
		return nil
	}
	f.slot.Release()
	err := f.useInfo(f.Get(ctx, cacheapi.Request{Target: info, Mode: cacheapi.Coordinate, Searched: f.options.Searched}))
	if errors.Is(err, fault.ErrDisk) { // t may still be served from memory
		return nil
	}
	return err // the fetch of t would fail in the same way
}

// findCommit reads the .info of t's version from another node or the archive, unless the operation has it.
func (f *operation) findCommit(ctx context.Context, t target.Target) {
	if !f.hasMovableTag(t) {
		return
	}
	info, _ := t.Sibling(target.Info)
	for _, h := range f.others {
		if f.info == nil && h.has(target.Info) {
			_ = f.useInfo(f.Cluster.Peek(ctx, h.node, info))
		}
	}
	if f.info == nil && f.Routes.Archive != nil && f.mayHaveBeenStored(ctx, t, target.Mod, target.Zip) {
		_ = f.useInfo(f.Routes.Archive.Open(ctx, info, false))
	}
}

// needsNoSearch reports whether the commit of t is fixed, and no other region is known to have or want t.
func (f *operation) needsNoSearch(ctx context.Context, t target.Target) bool {
	if !f.isSharedByRegions(t) || !f.Routes.Regions().AllFixCommits() || f.Routes.Upstream.Offline() {
		return false
	}
	kinds := []target.Kind{t.Kind}
	if t.Kind == target.Info {
		kinds = []target.Kind{target.Mod, target.Zip}
	}
	isFixed := f.options.VCS.Commit != "" || f.namesCommit(t)
	return isFixed && f.IsDirect(t.Path) && !f.claims.wasSearched(t, f.began) && !f.mayHaveBeenStored(ctx, t, kinds...)
}

// fetchUnsearched is fetchUpstream for a file that needs no search. For a pseudo-version, it
// fails with the reason NotCached if the region would have to clone the repository.
func (f *operation) fetchUnsearched(ctx context.Context, t target.Target, h1 string, use useFunc) error {
	f.claims.set(f.claim, t, fetchClaim)
	f.maySkipTurn, f.options.VCS.OnlyCloned = true, f.namesCommit(t)
	defer func() { f.maySkipTurn, f.options.VCS.OnlyCloned = false, false }()
	f.slot.Release()
	return f.fetchUpstream(ctx, t, h1, use)
}

// reportMovedTag tells the audit that the tag of t's version no longer names the commit in its .info.
func (f *operation) reportMovedTag(ctx context.Context, t target.Target) {
	if info, err := t.Sibling(target.Info); err == nil && f.TagMoved != nil {
		data := f.info
		f.Jobs.GoSubtask(ctx, info, func(ctx context.Context) error { return f.TagMoved(context.WithoutCancel(ctx), info, data) })
	}
}
