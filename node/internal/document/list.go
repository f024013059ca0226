package document

import (
	"bytes"
	"context"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/store"
)

const (
	maxVanished         = 256 // limits the zip lookups for versions that disappeared from upstream's list; further versions stay listed without a lookup
	vanishedConcurrency = 8
	maxImportRefreshes  = 1024 // modules; an import works on only a few at a time
)

func versionsOf(list []byte) []string { return slices.Collect(target.Versions(list)) }

// additions returns the available versions that are eligible for listing but missing from list.
func additions(list []byte, available resolve.Inventory) []string {
	listed := resolve.CompleteInventory(versionsOf(list)...)
	return slices.DeleteFunc((&resolve.Module{Available: available}).List(), func(v string) bool { return listed[v] != 0 })
}

// withLines appends versions to a list, leaving upstream's lines as they are.
func withLines(list []byte, versions []string) []byte {
	if len(versions) > 0 && len(list) > 0 && !bytes.HasSuffix(list, []byte("\n")) {
		return slices.Concat(list, []byte("\n"), resolve.FormatList(versions))
	}
	return append(slices.Clip(list), resolve.FormatList(versions)...)
}

// withArchived adds archived versions to upstream's list. If the archive cannot be read, the
// versions of the previous list, which included the archived ones, are added instead.
func (d *Documents) withArchived(ctx context.Context, t target.Target, list, previous []byte) []byte {
	archived := resolve.Inventory{}
	if d.Routes.ReadArchiveVersions(ctx, t, false, archived).Err != nil {
		archived = resolve.CompleteInventory(versionsOf(previous)...)
	}
	return withLines(list, additions(list, archived))
}

// withAvailable adds newly cached or archived versions to a stale list and stores the result.
func (d *Documents) withAvailable(ctx context.Context, t target.Target, doc store.Document) store.Document {
	f := d.factsOf(ctx, t.Path, nil)
	d.Routes.ReadArchiveVersions(ctx, t, false, f.archived)
	added := additions(doc.Body, resolve.CompleteInventory(f.available().With(resolve.Info)...))
	added = append(added, d.retained(ctx, t.Path, nil, withLines(doc.Body, added))...)
	if len(added) == 0 {
		return doc
	}
	// Gateways ignore a list that is older than the one they have cached, so the new time must not
	// precede the module's latest refresh order.
	doc = store.Document{Body: withLines(doc.Body, added), Source: doc.Source, Fetched: bumpTime(doc.Fetched)}
	if ordered := d.Jobs.Orders.Latest(t.Path).Given; ordered.After(doc.Fetched) && !isSourceless(doc) {
		doc.Fetched = ordered
	}
	return d.save(ctx, t, doc)
}

// Name adds an imported version to the stored list of its module. The version stays listed while its
// zip is cached, even if upstream does not have it. A pseudo-version or +incompatible version only makes sure that there is a list.
func (d *Documents) Name(ctx context.Context, m module.Version) {
	t, err := target.ForModule(m.Path, target.List)
	if err != nil {
		return
	}
	release, _ := d.listLock.Lock(context.WithoutCancel(ctx), m.Path)
	defer release()
	old, listable := d.stored(ctx, t), additions(nil, resolve.CompleteInventory(m.Version))
	isNamed := func() bool {
		return len(listable) == 0 || (bytes.Contains(old.Body, []byte(m.Version)) && mentions(t, old.Body, m.Version))
	}
	if !old.Fetched.IsZero() && isNamed() {
		return
	}
	// If upstream lacks the module, the request examines all of its files, so do not repeat it for each version.
	if last, _ := d.importRefreshes.Get(m.Path); !d.Routes.Upstream.Offline() && (old.Fetched.IsZero() || time.Since(last) >= FreshFor) {
		_, _ = d.untilHanging(ctx, cacheapi.Request{Target: t}, func(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
			_, err := d.getFiltered(ctx, req) // stores upstream's list, if it has one
			return nil, err
		})
		old = d.stored(ctx, t)
		d.importRefreshes.Add(m.Path, time.Now())
	}
	if old.Fetched.IsZero() { // the version is carried over into the next list from upstream
		d.markSourceless(ctx, t, resolve.FormatList(listable))
		return
	}
	if isNamed() {
		return
	}
	doc := store.Document{Fetched: bumpTime(old.Fetched), Body: withLines(old.Body, listable)}
	if _, err := d.replaceWithin(ctx, t, old, doc); err == nil {
		return // it has all versions of old, so a merge would only read the module's index again
	}
	d.save(ctx, t, doc)
}

// retained returns the versions to keep listing although the current list lacks them, because a
// node may have their zips. Candidates come from the module index (see Regions) and the old list.
func (d *Documents) retained(ctx context.Context, path string, old, current []byte) []string {
	previous := resolve.CompleteInventory(versionsOf(old)...)
	unlisted := additions(current, resolve.CompleteInventory(d.indexed(ctx, path)...))
	if len(unlisted) == 0 {
		return d.stillCached(ctx, path, additions(current, previous))
	}
	f := d.factsOf(ctx, path, nil)
	complete := f.locate(ctx, unlisted, resolve.Zip)
	kept := d.stillCached(ctx, path, additions(withLines(current, unlisted), previous))
	for _, version := range unlisted {
		mayStillBeCached := !complete && previous[version] != 0
		if f.cached.Has(version, resolve.Zip) || mayStillBeCached {
			kept = append(kept, version)
		}
	}
	return kept
}

// stillCached filters versions, in place, to those whose zips a node of this region has. Versions
// after the first maxVanished are kept without a check.
func (d *Documents) stillCached(ctx context.Context, path string, versions []string) []string {
	if len(versions) == 0 {
		return nil
	}
	absent, _ := work.Map(ctx, vanishedConcurrency, versions[:min(len(versions), maxVanished)], func(ctx context.Context, version string) (string, error) {
		defer work.Recover(ctx, d.Log, "checking whether a version is cached", nil, "module", path)
		if d.hasZip(ctx, module.Version{Path: path, Version: version}) {
			return "", nil
		}
		return version, nil
	})
	kept := slices.DeleteFunc(versions, func(version string) bool { return slices.Contains(absent, version) })
	d.Log.InfoContext(ctx, "versions disappeared from the upstream list", "module", path, "versions", len(versions), "held", len(kept))
	return kept
}

// hasZip reports whether a node of the region has the zip of m on its disk.
func (d *Documents) hasZip(ctx context.Context, m module.Version) bool {
	zip, err := target.ForVersion(m, target.Zip)
	if err != nil {
		return false // an old list may contain invalid versions
	}
	if d.Files.Has(store.Unused(ctx), zip) {
		return true
	}
	return d.Routes.Peers != nil && cacheapi.Discard(d.Routes.Peers.Peek(ctx, zip)) == nil
}
