package document

import (
	"cmp"
	"context"
	"slices"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/absence"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/route"
	"github.com/ringmod/ringmod/node/writeonce"
)

// withoutUpstream returns the response when upstream has supplied no new document. cause is the
// reason, or nil if upstream was not contacted. If upstream is off or no longer has the module, the
// response is normally computed from the cached and archived versions. During an outage, the source's last
// response is repeated. Without one the request fails, so that no client silently gets an older version.
func (d *Documents) withoutUpstream(ctx context.Context, req cacheapi.Request, doc document, cause error) (response, error) {
	t, f := req.Target, &fallback{req: req, cause: cause}
	if f.needsSource() {
		doc = d.newest(ctx, t, doc)
	}
	usable := d.isUsable(doc)
	switch {
	case cacheapi.ReasonOf(cause) == cacheapi.Purged, f.offline() && req.Mode == cacheapi.Coordinate: // if this node is offline, defer to the calling node, which may have an upstream
		return response{}, cause
	case usable && f.prefersStored():
		return response{doc, cacheapi.Disk, true}, nil
	case t.Kind == target.Query && !resolve.CanQuery(t.Version):
		return response{}, f.failure()
	}
	f.list = d.storedList(ctx, t.Path)
	f.facts = d.factsOf(ctx, t.Path, f.list.Body)
	f.readArchive(ctx, !usable)
	if usable && !f.archiveKnown {
		return response{doc, cacheapi.Disk, true}, nil
	}
	var indexed []string
	if !f.offline() {
		indexed = d.indexed(ctx, t.Path)
	}
	if f.needsSource() && f.archive.Done {
		if doc = d.orArchived(ctx, t, doc); d.isUsable(doc) {
			return response{doc, cacheapi.Archive, true}, nil
		}
	}
	if f.needsSource() && t.Kind != target.Query { // package resolve answers a query only for a commit or an exact version
		f.loadLastList(ctx)
		if f.wouldGuess(ctx) {
			return response{}, f.failure()
		}
	}
	a, err := f.compute(ctx, f.readPeers(ctx, indexed))
	if err == nil && isDropped(t, cause) && !f.list.isSaved() {
		d.markSourceless(ctx, t, nil)
	}
	return a, err
}

// fallback is the state of one call of withoutUpstream.
type fallback struct {
	*facts

	req          cacheapi.Request
	cause        error
	list         document // the module's version list
	archive      *route.ArchiveRead
	archiveKnown bool // the archive was read, or is known to lack the module
}

// final reports whether upstream is off or lacks the module, so that a retry would not help.
func (f *fallback) final() bool { return cacheapi.ReasonOf(f.cause).Absent() }

func (f *fallback) offline() bool { return cacheapi.ReasonOf(f.cause) == cacheapi.NotCached }

func (f *fallback) outage() bool { return f.cause != nil && !f.final() }

// needsSource reports whether the request covers versions that only the source knows.
func (f *fallback) needsSource() bool { return !f.final() && f.req.Scope == cacheapi.AllVersions }

func (f *fallback) failure() error { return cmp.Or(f.cause, fault.NotCached(f.req.Target)) }

// prefersStored reports whether a usable document is better than any computed response.
func (f *fallback) prefersStored() bool {
	return !f.final() || (f.offline() && f.req.Target.Kind == target.Query)
}

// readArchive adds the archived versions to the facts.
func (f *fallback) readArchive(ctx context.Context, retry bool) {
	f.archive = &route.ArchiveRead{}
	if f.req.Scope != cacheapi.Downloadable { // a Downloadable request lists only versions that need no fill, which excludes the archive
		f.archive = f.Routes.ReadArchiveVersions(ctx, f.req.Target, true, f.archived)
	}
	useCatalogs := f.cause != nil && !f.offline()
	if retry {
		f.archive.Retry(ctx, useCatalogs)
	}
	f.archiveKnown = f.archive.Done || f.archive.Absent(ctx, useCatalogs)
}

// loadLastList adds the newest known list of the module to the facts.
func (f *fallback) loadLastList(ctx context.Context) {
	list, _ := target.ForModule(f.path, target.List)
	f.list = f.stored(ctx, list)
	if f.req.Target.Kind == target.Latest {
		if f.list = f.newest(ctx, list, f.list); f.archive.Done {
			f.list = f.orArchived(ctx, list, f.list)
		}
	}
	f.listed = versionsOf(f.list.Body)
}

// wouldGuess reports whether a list or @latest computed from the facts could differ from the last that
// the source would have given. Call loadLastList first.
func (f *fallback) wouldGuess(ctx context.Context) bool {
	hasTags := slices.ContainsFunc(f.listed, func(v string) bool { return !module.IsPseudoVersion(v) })
	return !hasTags && f.list.origin != sourceless && !f.wasPublished(ctx)
}

// wasPublished reports whether 'ringmod publish' added the module's latest stored version. That is known without the archive.
func (f *fallback) wasPublished(ctx context.Context) bool {
	if f.Routes.Archive == nil {
		return false
	}
	if f.isPublished(ctx, f.req.Target) {
		return true
	}
	f.locate(ctx, f.indexed(ctx, f.path), resolve.Info)
	versions := f.available().With(resolve.Info)
	return len(versions) > 0 && writeonce.IsPublished(f.module(ctx, cacheapi.OnlyIfCached, false).Read(slices.MaxFunc(versions, resolve.CompareLatest), resolve.Info))
}

// readPeers adds other nodes' files to the facts, and reports whether they are complete.
func (f *fallback) readPeers(ctx context.Context, indexed []string) bool {
	complete := f.addPeerFiles(ctx, f.offline())
	// When online, query all regions only if the module is known but was not found in the archive.
	if !f.offline() && !f.archive.Done && len(f.cached)+len(f.listed)+len(indexed) > 0 {
		return f.addPeerFiles(ctx, true)
	}
	return f.locate(ctx, indexed, resolve.Zip) && complete
}

// compute resolves the request from the facts.
func (f *fallback) compute(ctx context.Context, peersKnown bool) (response, error) {
	m := f.module(ctx, f.req.Mode, false)
	unreachable := slices.DeleteFunc(m.Available.With(resolve.Unreachable), func(v string) bool { return m.Available.Has(v, resolve.Zip) || m.Excluded(v) })
	if f.req.Scope != cacheapi.Downloadable { // keep offering them, so that no client silently gets an older version
		m.Available.Merge(resolve.CompleteInventory(unreachable...))
	}
	if m.Offline = f.final(); !m.Offline { // upstream may be only temporarily down, so list all versions that are known to exist
		m.Listed = m.Available.With(resolve.Info)
		if f.list.origin == fromSource && f.req.Target.Kind != target.Query { // a version that has only small files may have been withdrawn
			m.Listed = m.Available.With(resolve.Zip)
		}
		if f.isUsable(f.list) {
			m.Listed = append(m.Listed, f.listed...)
		}
	}
	if f.needsSource() && f.req.Target.Kind == target.Latest {
		f.addProvisional(ctx, m)
	}
	uncertain := f.maySelectWrongVersion(m)
	allReached := f.archiveKnown && peersKnown && len(unreachable) == 0
	a := response{document: newComputed(nil), source: cacheapi.Disk, stale: !f.final() || !allReached || uncertain}
	if f.archive.Done {
		a.source = cacheapi.Archive
	}
	var selected string
	switch a.Body, selected = bodyOf(m, f.req.Target); {
	case a.Body != nil && uncertain && f.req.Scope == cacheapi.AllVersions:
		return response{}, cacheapi.UnreachableCopy()
	case a.Body != nil:
		return a, nil
	case len(unreachable) > 0 && !f.outage():
		return response{}, absence.Combine(f.failure(), cacheapi.UnreachableCopy())
	case m.Available.Has(selected, resolve.Complete):
		return response{}, &cacheapi.Error{Reason: cacheapi.Busy, RetryAfter: shortTTL, Text: "cannot read the .info file of the selected version of " + f.path}
	case f.req.Scope == cacheapi.AnyFile && len(m.Available) > 0:
		a.Body = resolve.FormatList(nil)
		return a, nil
	case !f.archiveKnown:
		return response{}, absence.Combine(f.failure(), f.archive.Failure())
	}
	return response{}, f.failure()
}

// maySelectWrongVersion reports whether unreachable nodes may have retractions or later versions that m does not show.
func (f *fallback) maySelectWrongVersion(m *resolve.Module) bool {
	t := f.req.Target
	isPinned := t.Kind == target.Query && resolve.IsPin(t.Version)
	if !f.final() || isPinned {
		return false
	}
	mayLackVersions := f.offline() && !f.archive.Done && m.Available[resolve.AnyVersion] != 0
	return mayLackVersions || m.LacksRetractions()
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
