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
	"github.com/ringmod/ringmod/internal/work/queuing"
)

// This file adds the versions that only the cluster has to the lists that clients get.

const (
	maxSearches        = 1 << 14
	maxImportRefreshes = 1024 // modules; an import works on only a few at a time
)

func versionsOf(list []byte) []string { return slices.Collect(target.Versions(list)) }

// unlisted returns the versions with a zip that are eligible for listing, but missing from list.
func unlisted(list []byte, available resolve.Inventory) []string {
	listed := resolve.CompleteInventory(versionsOf(list)...)
	eligible := (&resolve.Module{Available: resolve.CompleteInventory(available.With(resolve.Zip)...)}).List()
	return slices.DeleteFunc(eligible, func(v string) bool { return listed[v] != 0 })
}

// withLocal appends the unlisted versions to a list, and leaves its lines as they are.
func withLocal(list []byte, available resolve.Inventory) []byte {
	added := unlisted(list, available)
	if len(added) > 0 && len(list) > 0 && !bytes.HasSuffix(list, []byte("\n")) {
		return slices.Concat(list, []byte("\n"), resolve.FormatList(added))
	}
	return append(slices.Clip(list), resolve.FormatList(added)...)
}

// search is the result of localVersions for one fetch of a list.
type search struct {
	fetched  time.Time
	order    uint64
	indexed  int // the number of the module's entries in the module index
	versions []string
}

// localVersions returns at least those of a module's zips that the list in a lacks: imported versions, and deleted tags. It
// searches once for each fresh list, and again when the cluster has stored another zip. If a node or the archive does not respond, the result of the previous search stays listed.
func (d *Documents) localVersions(ctx context.Context, t target.Target, a response) resolve.Inventory {
	order := d.Jobs.Orders.Latest(t.Path).Number
	previous, searched := d.searches.Get(t.Path)
	next := search{fetched: a.Fetched, order: order}
	if d.Regions != nil {
		versions, _ := d.Regions.Indexed(t.Path)
		next.indexed = len(versions)
	}
	if searched && !a.stale && previous.fetched.Equal(a.Fetched) && previous.order == order && previous.indexed == next.indexed {
		return resolve.CompleteInventory(previous.versions...)
	}
	found := resolve.Inventory{}
	complete := d.Routes.ReadArchiveVersions(ctx, t, false, found).Err == nil
	indexed := unlisted(withLocal(a.Body, found), resolve.CompleteInventory(d.indexed(ctx, t.Path)...))
	if len(indexed) > 0 || d.Regions == nil {
		f := d.factsOf(ctx, t.Path, nil)
		if d.Regions == nil {
			complete = f.addPeerFiles(ctx, false) && complete
		} else {
			complete = f.locate(ctx, indexed, resolve.Zip) && complete
		}
		found.Merge(f.cached)
	}
	if !searched {
		previous.versions = indexed
	}
	if !complete {
		found.Merge(resolve.CompleteInventory(previous.versions...))
	}
	if ctx.Err() == nil {
		next.versions = unlisted(a.Body, found)
		d.searches.Add(t.Path, next)
	}
	return found
}

// Name makes sure that the module of an imported version has a list. Unless that comes from a source, it adds the version to it.
func (d *Documents) Name(ctx context.Context, m module.Version) {
	t, err := target.ForModule(m.Path, target.List)
	if err != nil {
		return
	}
	release, _ := d.listLock.Lock(context.WithoutCancel(ctx), m.Path)
	defer release()
	imported := resolve.CompleteInventory(m.Version)
	defer func() {
		if previous, ok := d.searches.Peek(m.Path); ok {
			d.searches.Add(m.Path, search{versions: append(slices.Clip(previous.versions), m.Version)})
		}
	}()
	old := d.stored(ctx, t)
	if old.isSaved() && len(unlisted(old.Body, imported)) == 0 {
		return
	}
	// If upstream lacks the module, the request examines all of its files, so do not repeat it for each version.
	if last, _ := d.importRefreshes.Get(m.Path); !d.Routes.Upstream.Offline() && (!old.isSaved() || time.Since(last) >= FreshFor) {
		refreshing, _ := queuing.Fork(ctx) // an import has no operation that would show throttling
		_, _ = d.untilHanging(refreshing, cacheapi.Request{Target: t}, true, func(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
			_, err := d.getOrRefresh(ctx, req) // stores upstream's list, if it has one
			return nil, err
		})
		old = d.stored(ctx, t)
		d.importRefreshes.Add(m.Path, time.Now())
	}
	switch list := withLocal(old.Body, imported); old.origin {
	case noDocument:
		d.markSourceless(ctx, t, list)
	case sourceless:
		d.save(ctx, t, newSourceless(list))
	default:
	}
}
