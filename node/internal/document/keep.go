package document

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/internal/cluster/feature"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/completion"
	"github.com/ringmod/ringmod/node/internal/route"
	"github.com/ringmod/ringmod/node/store"
)

// This file implements completion.Modules, which gives each stored module a list before its source fails.

// coordinatorLead is how long a node leaves the first fetch of a list to the node that has fetched the zip.
const coordinatorLead = 3 * time.Second

// Keep makes sure that this node and the archive have a response for t, the list or @latest of a stored
// zip's module, and returns it. isNew reports that no node had one. A module without a source gets completion.ErrNoSource.
func (d *Documents) Keep(ctx context.Context, t, zip target.Target) (doc store.Document, isNew bool, err error) {
	if err := d.Purges.Check(t.String()); err != nil {
		return doc, false, err
	}
	coordinator := d.Routes.First(cacheapi.Request{Target: zip})
	doc = d.awaitNearby(ctx, t, zip, coordinator)
	// A source may have come back to supply a version that was not imported.
	isNew = doc.Fetched.IsZero() || (isSourceless(doc) && !mentions(t, doc.Body, zip.Version))
	if isNew && d.isPublished(ctx, t) {
		return doc, false, completion.ErrNoSource
	}
	if isNew {
		if doc, err = d.fetchToKeep(ctx, t, doc, coordinator.Self); err != nil {
			return doc, false, err
		}
	}
	d.archive(ctx, t, doc)
	if isSourceless(doc) {
		return doc, false, completion.ErrNoSource
	}
	return doc, isNew, nil
}

// awaitNearby is like findNearby, but gives c, the coordinator of a new zip, time to fetch the document.
func (d *Documents) awaitNearby(ctx context.Context, t, zip target.Target, c route.Coordinator) store.Document {
	doc := d.findNearby(ctx, t, c)
	if doc.Fetched.IsZero() && !c.Self && d.isJustStored(zip) {
		_ = work.Sleep(ctx, coordinatorLead)
		doc = d.findNearby(ctx, t, c)
	}
	return doc
}

// findNearby returns this node's copy of a document. If there is none, it stores that of the region's
// replicas or of coordinator c. Asking all nodes for each module would not scale.
func (d *Documents) findNearby(ctx context.Context, t target.Target, c route.Coordinator) store.Document {
	if own := d.stored(ctx, t); !own.Fetched.IsZero() || d.Routes.Peers == nil {
		return own
	}
	obj, err := d.peekInRegion(ctx, t)
	if err != nil && !c.Self && d.Regions != nil {
		obj, err = d.Regions.Peek(ctx, c.ID, t)
	}
	if err == nil {
		defer obj.Body.Close()
		_ = d.Take(ctx, t, obj) // an invalid copy is as good as none
	}
	return d.stored(ctx, t)
}

// firstInRegion returns the first coordinator of t in this region.
func (d *Documents) firstInRegion(t target.Target) route.Coordinator {
	if d.Routes.Peers != nil {
		for _, c := range d.Routes.Peers.Coordinators(t) {
			if !c.Far {
				return c
			}
		}
	}
	return route.Coordinator{Self: true}
}

// Coordinates implements completion.Modules.
func (d *Documents) Coordinates(zip target.Target) bool { return d.firstInRegion(zip).Self }

// Fetches implements completion.Modules.
func (d *Documents) Fetches(zip target.Target) bool {
	return d.Routes.First(cacheapi.Request{Target: zip}).Self
}

// HasOlderNode implements completion.Modules.
func (d *Documents) HasOlderNode() bool {
	return d.Regions != nil && d.Regions.AnyNodeLacks(feature.WholeModules)
}

// peekInRegion opens the copy of t on another node of the region. That usually takes one call.
func (d *Documents) peekInRegion(ctx context.Context, t target.Target) (*cacheapi.Object, error) {
	if c := d.firstInRegion(t); !c.Self && d.Regions != nil {
		if obj, err := d.Regions.Peek(ctx, c.ID, t); err == nil {
			return obj, nil
		}
	}
	return d.Routes.Peers.Peek(ctx, t)
}

// IsInRegion implements completion.Modules.
func (d *Documents) IsInRegion(ctx context.Context, t target.Target) bool {
	return d.Routes.Peers != nil && cacheapi.Discard(d.peekInRegion(ctx, t)) == nil
}

func (d *Documents) isJustStored(t target.Target) bool {
	entry, err := d.Files.Store.Stat(t.String())
	return err == nil && time.Since(entry.Stored) < FreshFor/2
}

// Kept implements completion.Modules.
func (d *Documents) Kept(t target.Target) ([]byte, error) {
	doc, err := d.Store.Document(t.String())
	if d.Archived != nil || isSourceless(doc) {
		return nil, errNotKept
	}
	return doc.Body, err
}

// IsIndexed implements completion.Modules. The module index may still name a version that a purge has deleted.
func (d *Documents) IsIndexed(ctx context.Context, m module.Version) bool {
	return slices.Contains(d.indexed(ctx, m.Path), m.Version) && d.Regions.PurgeTime(m).IsZero()
}

// MayHaveNewTag implements completion.Modules.
func (d *Documents) MayHaveNewTag(ctx context.Context, zip target.Target) bool {
	return d.Files.IsPrivate(zip) && len(d.indexed(ctx, zip.Path)) > 1
}

// fetchToKeep stores the source's response for t. If this node fetches it, it is stored as expired,
// because a request that no client has made must not hide a new tag.
func (d *Documents) fetchToKeep(ctx context.Context, t target.Target, old store.Document, fetchHere bool) (doc store.Document, err error) {
	if fetchHere {
		if doc, err = d.readUpstream(ctx, t, old, call.Options{Completion: true}); err == nil {
			d.save(ctx, t, expired(doc))
		}
	} else {
		_, err = d.getOrRefresh(ctx, cacheapi.Request{Target: t})
	}
	if isDropped(t, err) {
		d.save(ctx, t, sourceless(nil))
	}
	if doc = d.stored(ctx, t); doc.Fetched.IsZero() {
		return doc, cmp.Or(err, errNotKept)
	}
	return doc, nil
}

var errNotKept = errors.New("the response was not stored")
