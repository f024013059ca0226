package document

import (
	"context"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/internal/fault"
	"github.com/ringmod/ringmod/node/internal/route"
	"github.com/ringmod/ringmod/node/store"
)

// withoutUpstream returns the response when upstream has supplied no new document. cause is the
// reason, or nil if upstream was not contacted. If upstream is off or no longer has the module, the
// response is normally computed from the cached and archived versions. During an outage, a usable
// stored document is served instead, so that no client silently gets an older version.
func (d *Documents) withoutUpstream(ctx context.Context, req cache.Request, doc store.Document, cause error) (response, error) {
	t, reason, usable := req.Target, cache.ReasonOf(cause), d.isUsable(doc)
	offline, final := reason == cache.NotCached, reason.Absent()
	failure := cause
	if failure == nil {
		failure = fault.NotCached(t)
	}
	switch {
	case reason == cache.Purged, offline && req.Mode == cache.Coordinate: // if this node is offline, defer to the calling node, which may have an upstream
		return response{}, cause
	case usable && (!final || offline && t.Kind == target.Query):
		return response{doc, cache.Disk, true}, nil
	case usable && offline && d.Routes.Peers != nil && d.Inventories == nil: // the peers' files are unknown, so a computed response could omit versions
		return response{doc, cache.Disk, true}, nil
	case t.Kind == target.Query && !resolve.CanQuery(t.Version):
		return response{}, failure
	}

	list := d.storedList(ctx, t.Path)
	f := d.factsOf(ctx, t.Path, list.Body)
	archive := &route.ArchiveRead{}
	if req.Scope != cache.Downloadable { // a Downloadable request lists only versions that need no fill, which excludes the archive
		archive = d.Routes.ReadArchiveVersions(ctx, t, true, f.archived)
	}
	useCatalogs := cause != nil && !offline
	if !usable {
		archive.Retry(ctx, useCatalogs)
	}
	archiveKnown := archive.Done || archive.Absent(ctx, useCatalogs)
	if usable && !archiveKnown {
		return response{doc, cache.Disk, true}, nil
	}
	var indexed []string
	if !offline {
		indexed = d.indexed(ctx, t.Path)
	}
	if cause != nil && !final && !archive.Done && len(indexed) > 0 { // another region may have stored the last response from upstream
		if doc = d.fromOtherNode(ctx, t, doc); d.isUsable(doc) {
			return response{doc, cache.Region, true}, nil
		}
		if listTarget, err := target.ForModule(t.Path, target.List); err == nil && t.Kind == target.Latest {
			list = d.fromOtherNode(ctx, listTarget, list)
			f.listed = versionsOf(list.Body)
		}
	}
	peersKnown := f.addPeerFiles(ctx, offline)
	// When online, query all regions only if the module is known but was not found in the archive.
	if !offline && !archive.Done && len(f.cached)+len(f.listed)+len(indexed) > 0 {
		peersKnown = f.addPeerFiles(ctx, true)
	} else if !f.locate(ctx, indexed, resolve.Zip) {
		peersKnown = false
	}

	m := f.module(ctx, req.Mode, false)
	if m.Offline = final; !final { // upstream may be only temporarily down, so list all versions that are known to exist
		m.Listed = m.Available.With(resolve.Info)
		if d.isUsable(list) {
			m.Listed = append(m.Listed, f.listed...)
		}
	}
	a := response{source: cache.Disk, stale: !final || !archiveKnown || !peersKnown}
	if archive.Done {
		a.source = cache.Archive
	}
	var selected string
	switch a.Body, selected = bodyOf(m, t); {
	case a.Body != nil:
		return a, nil
	case m.Available.Has(selected, resolve.Complete):
		return response{}, &cache.Error{Reason: cache.Busy, RetryAfter: shortTTL, Text: "cannot read the .info file of the selected version of " + t.Path}
	case req.Scope == cache.AnyFile && len(m.Available) > 0:
		a.Body = resolve.FormatList(nil)
		return a, nil
	case (cause == nil || final) && !archiveKnown:
		return response{}, archive.Failure()
	}
	return response{}, failure
}

// bodyOf returns m's response body for t (nil if there is none) and any version it selected.
func bodyOf(m *resolve.Module, t target.Target) (body []byte, selected string) {
	switch t.Kind {
	case target.List:
		// Return an empty list if there is only a pseudo-version. After a 404 the go command would
		// not request @latest, and so would never find that version.
		if versions := m.List(); len(versions) > 0 || m.Latest() != "" {
			return resolve.FormatList(versions), ""
		}
		return nil, ""
	case target.Query:
		selected = m.Query(t.Version)
	default:
		selected = m.Latest()
	}
	return infoOf(m, selected), selected
}
