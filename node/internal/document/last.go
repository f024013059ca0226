package document

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/completion"
	"github.com/ringmod/ringmod/node/internal/route"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/node/verify"
)

// This file keeps and finds the last response of each module's source.

const (
	// sourcelessAge is the age of a list that did not come from a source, because the module was imported or
	// its source lacks it. Any list from a source replaces it. An age is the only mark that all releases replicate.
	sourcelessAge = 25 * 365 * 24 * time.Hour
	maxCompared   = 4096
	// coordinatorLead is how long a node leaves the first fetch of a list to the node that has fetched the zip.
	coordinatorLead = 3 * time.Second
)

func sourceless(list []byte) store.Document {
	return store.Document{Body: list, Fetched: time.Now().Add(-sourcelessAge)}
}

// isSourceless allows for bumpTime and for changes of the clock.
func isSourceless(doc store.Document) bool {
	return !doc.Fetched.IsZero() && time.Since(doc.Fetched) > sourcelessAge*4/5
}

// markSourceless lets a module without a stored list resolve among its stored files while its source fails.
func (d *Documents) markSourceless(ctx context.Context, list target.Target, body []byte) {
	d.archiveLater(ctx, list, d.save(ctx, list, sourceless(body)))
}

// newest returns the newest copy of a document in any region, given that of this node. Regions refresh their
// copies independently, so this one may be months behind.
func (d *Documents) newest(ctx context.Context, t target.Target, doc store.Document) store.Document {
	last, _ := d.compared.Get(t.String())
	isCurrent := !doc.Fetched.IsZero() && min(time.Since(last), time.Since(doc.Fetched)) < FreshFor
	if isCurrent || len(d.indexed(ctx, t.Path)) == 0 {
		return doc
	}
	body, age, err := d.Regions.Read(ctx, t)
	if ctx.Err() == nil {
		d.compared.Add(t.String(), time.Now())
	}
	isSame := !doc.Fetched.IsZero() && !isSourceless(doc) && bytes.Equal(body, doc.Body)
	if err != nil || isSame || verify.Form(t, body) != nil {
		return doc
	}
	return d.save(ctx, t, store.Document{Body: body, Fetched: time.Now().Add(-age)})
}

// orArchived returns doc or, if that is zero, the archive's copy.
func (d *Documents) orArchived(ctx context.Context, t target.Target, doc store.Document) store.Document {
	if !doc.Fetched.IsZero() || d.Archived == nil || t.Kind == target.Query {
		return doc
	}
	body, fetched, err := d.Archived.Get(ctx, t)
	if err != nil {
		return doc
	}
	return d.save(ctx, t, expired(store.Document{Body: body, Fetched: fetched}))
}

// expired returns doc with a time at which it is no longer fresh.
func expired(doc store.Document) store.Document {
	if time.Since(doc.Fetched) < FreshFor {
		doc.Fetched = time.Now().Add(-FreshFor)
	}
	return doc
}

// archiveLater copies the list or @latest of a stored module to the archive. If that fails,
// the archive keeps an earlier response until the next change.
func (d *Documents) archiveLater(ctx context.Context, t target.Target, doc store.Document) {
	if d.Archived == nil || t.Kind == target.Query {
		return
	}
	ctx = context.WithoutCancel(ctx)
	_ = d.Jobs.Go(func() {
		if isSourceless(doc) || len(d.indexed(ctx, t.Path)) > 0 {
			d.archive(ctx, t, doc)
		}
	})
}

func (d *Documents) archive(ctx context.Context, t target.Target, doc store.Document) {
	if d.Archived == nil {
		return
	}
	if err := d.Archived.Put(ctx, t, doc.Body, doc.Fetched); err != nil {
		d.Log.DebugContext(ctx, "cannot archive the response of a source", "key", t.String(), "err", err)
	}
}

// Keep makes sure that this node and the archive have a response for t, the list or @latest of a stored
// zip's module, and returns it. isNew reports that no node had one. A module without a source gets completion.ErrNoSource.
func (d *Documents) Keep(ctx context.Context, t, zip target.Target) (doc store.Document, isNew bool, err error) {
	if err := d.Purges.Check(t.String()); err != nil {
		return doc, false, err
	}
	coordinator := d.Routes.First(cacheapi.Request{Target: zip})
	if doc = d.findNearby(ctx, t, coordinator); doc.Fetched.IsZero() && !coordinator.Self && d.isJustStored(zip) {
		_ = work.Sleep(ctx, coordinatorLead)
		doc = d.findNearby(ctx, t, coordinator)
	}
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

// isDropped reports whether err, the result of a request for t, proves that no source has the module.
func isDropped(t target.Target, err error) bool {
	return t.Kind == target.List && cacheapi.ReasonOf(err).Missing() && !cacheapi.Details(err).Assumed
}
