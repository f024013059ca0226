package document

import (
	"context"
	"slices"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
)

// isPurgedLatest reports whether err means that upstream's @latest is a purged version. A
// coordinator passes this error on, so that the calling node can pick the next version, which may
// be cached only in the caller's region.
func isPurgedLatest(t target.Target, err error) bool {
	return t.Kind == target.Latest && cacheapi.ReasonOf(err) == cacheapi.Purged
}

func (d *Documents) list(ctx context.Context, req cacheapi.Request) (_ response, err error) {
	if req.Target, err = target.ForModule(req.Target.Path, target.List); err != nil {
		return response{}, err
	}
	return d.getFiltered(ctx, req)
}

// nextLatest replaces a purged @latest with the best listed version. If there is none, it returns
// the original error, which is passed as cause.
func (d *Documents) nextLatest(ctx context.Context, req cacheapi.Request, cause error) (response, error) {
	a, err := d.list(ctx, req)
	if err != nil {
		return response{}, cause
	}
	m := d.factsOf(ctx, req.Target.Path, a.Body).module(ctx, req.Mode, true)
	purgedHere, purgedElsewhere := m.Excluded, map[string]bool{} // a purge may not have reached this node yet
	m.Excluded = func(version string) bool { return purgedElsewhere[version] || purgedHere(version) }
	req.Whole = true
	for {
		version := m.Latest()
		if req.Target, err = resolve.Info.Target(m.Path, version); err != nil || req.Target.Kind != target.Info || purgedElsewhere[version] {
			return response{}, cause
		}
		info, err := d.Object(ctx, req)
		if a.Body, err = cacheapi.ReadAtMost(info, err, cacheapi.MaxText); cacheapi.ReasonOf(err) != cacheapi.Purged {
			return a, err
		}
		purgedElsewhere[version] = true
	}
}

// supersede replaces the version in an @latest response if the go command would select a later one
// that only the cluster has. It requests the module's list only if there is such a version.
func (d *Documents) supersede(ctx context.Context, req cacheapi.Request, a response) response {
	upstream := target.VersionOf(a.Body)
	f := d.factsOf(ctx, req.Target.Path, d.storedList(ctx, req.Target.Path).Body)
	d.Routes.ReadArchiveVersions(ctx, req.Target, false, f.archived)
	if resolve.Outranks(f.listed, upstream) {
		f.addPeerFiles(ctx, false)
	}
	later := slices.DeleteFunc(d.indexed(ctx, f.path), func(v string) bool { return !resolve.Outranks([]string{v}, upstream) })
	f.locate(ctx, later, resolve.Complete)
	if !resolve.Outranks(f.available().With(resolve.Info|resolve.Mod), upstream) {
		return a
	}
	list, err := d.list(ctx, req)
	listUnavailable := err != nil || (list.origin == computed && list.stale)
	if listUnavailable { // keep upstream's @latest, because the later version may be retracted
		return a
	}
	f.listed = versionsOf(list.Body)
	m := f.module(ctx, req.Mode, true)
	if info := infoOf(m, m.Supersede(upstream)); info != nil {
		a.Body = info
	}
	return a
}
