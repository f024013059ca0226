package document

import (
	"context"
	"slices"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/absence"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/fault"
)

// This file gathers the evidence on whether a path is a module, a package or neither.

// evidence returns what the cluster knows about the path of t, whose source has failed.
func (d *Documents) evidence(ctx context.Context, t target.Target, failure error) absence.Evidence {
	e := absence.Evidence{Results: []error{failure}}
	if d.isModuleHere(ctx, t.Path) { // this saves reading the zips
		return e
	}
	stored := func(withArchive bool) func(string) []string {
		return func(parent string) []string { return pkgpath.Candidates(t, d.zipVersions(ctx, parent, withArchive)) }
	}
	inParentZip := func() bool {
		if d.zips.HaveDirectory(ctx, t.Path, stored(false), d.openStored) {
			return true
		}
		if d.Routes.Archive != nil && d.zips.HaveDirectory(ctx, t.Path, stored(true), d.openStored) {
			return true
		}
		return cacheapi.Details(failure).PartlyAbsent && d.isInFetchedParent(ctx, t)
	}
	e.Path = absence.Gather(inParentZip, func() absence.Answer { return d.isModule(ctx, t) })
	return e
}

// Examine implements pkgpath.Paths.
func (d *Documents) Examine(ctx context.Context, t target.Target, accept func(context.Context, string) bool) absence.Path {
	var searched string
	selected := func(parent string) []string {
		searched = parent
		versions := pkgpath.Candidates(t, d.zipVersions(ctx, parent, false))
		return versions[:min(len(versions), 1)]
	}
	return absence.Gather(
		func() bool { return d.zips.HaveDirectory(ctx, t.Path, selected, d.openStored) && accept(ctx, searched) },
		func() absence.Answer { return d.isModule(ctx, t) },
	)
}

// WasListed implements pkgpath.Paths.
func (d *Documents) WasListed(ctx context.Context, path string) bool {
	list := d.sourceList(ctx, path)
	return len(list.Body) > 0 && list.origin == fromSource
}

// sourceList returns the saved list of a module, preferring one that its source has sent.
func (d *Documents) sourceList(ctx context.Context, path string) document {
	list := d.storedList(ctx, path)
	if t, err := target.ForModule(path, target.List); err == nil && list.origin != fromSource {
		list = d.newest(ctx, t, list) // only another region may have requested it
	}
	return list
}

// IsStored implements pkgpath.Paths.
func (d *Documents) IsStored(path string) bool {
	if d.Regions == nil {
		return false
	}
	versions, _ := d.Regions.Indexed(path)
	return len(versions) > 0
}

// IsAboveModule reports whether the path of t is a proper prefix of a module that the cluster has stored.
func (d *Documents) IsAboveModule(t target.Target) bool {
	return d.IndexedBelow != nil && d.IndexedBelow(t.Path)
}

// isNearStored reports whether the cluster may be able to respond to t without its source.
func (d *Documents) isNearStored(ctx context.Context, t target.Target) bool {
	hasZips := func(path string) bool { return len(d.zipVersions(ctx, path, true)) > 0 }
	if d.IsAboveModule(t) || slices.ContainsFunc(slices.Collect(pkgpath.Parents(t.Path)), hasZips) {
		return true
	}
	return !t.Kind.Immutable() && (d.isUsable(d.stored(ctx, t)) || d.isModule(ctx, t) != absence.No)
}

func (d *Documents) hasPublishedParent(ctx context.Context, t target.Target) bool {
	return slices.ContainsFunc(slices.Collect(pkgpath.Parents(t.Path)), func(parent string) bool { return d.publishedVersion(ctx, parent) != "" })
}

// isModuleHere reports whether this node knows a version of path. Some proxies have an empty list for any directory.
func (d *Documents) isModuleHere(ctx context.Context, path string) bool {
	f := d.factsOf(ctx, path, d.storedList(ctx, path).Body)
	return len(f.listed)+len(f.cached) > 0 || len(d.indexed(ctx, path)) > 0
}

// isModule reports whether the cluster or the archive knows a version of the path of t. The module
// index speaks for the nodes that do not respond.
func (d *Documents) isModule(ctx context.Context, t target.Target) absence.Answer {
	if d.isModuleHere(ctx, t.Path) {
		return absence.Yes
	}
	f := d.factsOf(ctx, t.Path, nil)
	f.addPeerFiles(ctx, false)
	archive := d.Routes.ReadArchiveVersions(ctx, t, false, f.archived)
	return absence.AnswerOf(len(f.cached) > 0 || archive.Done, archive.Absent(ctx, true) && ctx.Err() == nil)
}

// zipVersions returns the versions of a module whose zips may be stored.
func (d *Documents) zipVersions(ctx context.Context, path string, withArchive bool) []string {
	f := d.factsOf(ctx, path, nil)
	if list, err := target.ForModule(path, target.List); err == nil && withArchive {
		d.Routes.ReadArchiveVersions(ctx, list, false, f.archived)
	}
	return slices.DeleteFunc(append(f.available().With(resolve.Zip), d.indexed(ctx, path)...), func(v string) bool {
		return d.Purges.CheckVersion(module.Version{Path: path, Version: v}) != nil
	})
}

// openStored opens a zip on any node or in the archive.
func (d *Documents) openStored(ctx context.Context, t target.Target) (*cacheapi.Object, error) {
	obj, err := d.Files.Open(ctx, t)
	if err != nil && d.Routes.Peers != nil {
		obj, err = d.Routes.Peers.Peek(ctx, t)
	}
	if err != nil && d.Regions != nil {
		holdings, _ := d.Regions.Holdings(ctx, false, t)
		for node, files := range holdings {
			if err != nil && files[0].GetCopy() != nil {
				obj, err = d.Regions.Peek(ctx, node, t)
			}
		}
	}
	if err != nil && d.Routes.Archive != nil {
		return d.Routes.Archive.Open(ctx, t, false)
	}
	return obj, err
}

// isInFetchedParent fetches the parents' zips, which the go command needs too. That is worthwhile if
// one source lacks t and another has failed, because the first may have a parent.
func (d *Documents) isInFetchedParent(ctx context.Context, t target.Target) bool {
	fetch := func(ctx context.Context, file target.Target) (*cacheapi.Object, error) {
		if d.Files.IsPrivate(file) != d.Files.IsPrivate(t) { // no part of a private name may go to a public host
			return nil, fault.NotCached(file)
		}
		if err := d.Purges.Check(file.String()); err != nil {
			return nil, err
		}
		if file.Kind.Immutable() {
			return d.Object(ctx, cacheapi.Request{Target: file, Whole: true})
		}
		return d.Get(ctx, cacheapi.Request{Target: file})
	}
	return d.zips.HaveDirectory(ctx, t.Path, func(parent string) []string { return pkgpath.Resolve(ctx, t, parent, fetch) }, fetch)
}
