package document

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/completion"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/route"
)

// This file saves a module's list or @latest before its source fails, although no client has requested it.

var (
	errNotKept   = errors.New("the response was not stored")
	errPublished = &cacheapi.Error{Reason: cacheapi.NotFound, Text: "the module was published, so it has no source"}
)

// Saved implements completion.Holdings for the module of a stored zip, whose version may be "".
func (d *Documents) Saved(ctx context.Context, t target.Target, version string) ([]byte, error) {
	switch doc := d.stored(ctx, t); {
	case doc.origin == fromSource && t.Kind == target.List:
		return d.Purges.List(t.Path, doc.Body), nil
	case doc.origin == fromSource:
		return doc.Body, nil
	case doc.origin == sourceless && (version == "" || mentions(t, doc.Body, version)):
		return nil, completion.ErrNoSource
	}
	return nil, completion.ErrNotSaved // a source may have come back to supply a version that was not imported
}

// GetSaved serves a background request for a list or @latest. It accepts a saved response of any age.
func (d *Documents) GetSaved(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	t := req.Target
	err := d.Keep(ctx, req)
	doc := d.stored(ctx, t)
	if doc.origin == fromSource || (doc.origin == sourceless && req.Mode == cacheapi.Coordinate) {
		a, err := d.forCaller(ctx, req, response{doc, cacheapi.Disk, !d.isFresh(t, doc)})
		if err != nil {
			return nil, err
		}
		return d.object(t, a), nil
	}
	if req.Mode == cacheapi.Coordinate || ctx.Err() != nil {
		return nil, cmp.Or(err, errNotKept)
	}
	obj, resolveErr := d.getStale(ctx, req)
	if resolveErr != nil {
		return nil, cmp.Or(err, resolveErr)
	}
	return obj, nil
}

// Keep makes sure that this node has the source's response for req, or knows that there is no source.
func (d *Documents) Keep(ctx context.Context, req cacheapi.Request) error {
	t := req.Target
	if d.stored(ctx, t).origin == fromSource {
		return nil
	}
	if d.isPublished(ctx, t) {
		return errPublished
	}
	err := d.throughCoordinator(ctx, req, func() error {
		isKept := func() bool {
			d.awaitRefresh(ctx, t)
			return d.stored(ctx, t).origin == fromSource
		}
		if !isKept() {
			_, _ = d.Routes.Region(ctx, t, d.saver(ctx, t)) // an invalid copy is as good as none
		}
		if !isKept() {
			d.copyPrivate(ctx, t)
		}
		if isKept() {
			return nil
		}
		if err := d.pace(ctx, t, 1); err != nil || isKept() {
			return err
		}
		return d.fetchToKeep(ctx, t)
	})
	if err == nil && !d.stored(ctx, t).isSaved() {
		return errNotKept
	}
	return err
}

// copyPrivate saves another region's copy of a private document for background work, which would otherwise
// contact the code host from every region.
func (d *Documents) copyPrivate(ctx context.Context, t target.Target) {
	if d.Files.IsPrivate(t) && d.Routes.Regions() != nil {
		d.newest(ctx, t, d.stored(ctx, t))
	}
}

// throughCoordinator saves the coordinator's copy of a document. If that is this node, it calls fetch instead, one call at a time.
func (d *Documents) throughCoordinator(ctx context.Context, req cacheapi.Request, fetch func() error) error {
	t := req.Target
	return d.Routes.Failover().Run(ctx, t, d.Routes.First(req), func(ctx context.Context, c route.Coordinator) error {
		if c.Self {
			return d.fetchExclusively(ctx, req, fetch)
		}
		if !route.MayForward(req) {
			return route.ErrStop
		}
		obj, err := d.Routes.RequestFor(ctx, req, c)
		if t.IsProvisional() && cacheapi.ReasonOf(err).Missing() { // that says nothing about the version itself
			return errNoProvisional
		}
		if err != nil {
			return err
		}
		return d.Routes.UseResponse(t, obj, d.saver(ctx, t))
	})
}

func (d *Documents) fetchExclusively(ctx context.Context, req cacheapi.Request, fetch func() error) error {
	if req.Purpose.May(purpose.SkipPacer) { // the holder of the lock may be waiting for its turn
		return fetch()
	}
	release, err := d.keepLock.Lock(ctx, req.Target.String())
	if err != nil {
		return err
	}
	defer release()
	return fetch()
}

// saver returns a function that saves another node's copy of t.
func (d *Documents) saver(ctx context.Context, t target.Target) func(*route.Supply) error {
	return func(s *route.Supply) error {
		doc, err := read(t, s)
		if err == nil && doc.isSaved() {
			d.save(ctx, t, doc)
		}
		return err
	}
}

func (d *Documents) pace(ctx context.Context, t target.Target, requests int) error {
	if d.Routes.Upstream.Offline() {
		return nil
	}
	return d.Pacer.Wait(ctx, t.Path, requests, false)
}

// awaitRefresh waits for a client's fetch of t, if there is one.
func (d *Documents) awaitRefresh(ctx context.Context, t target.Target) {
	d.mu.Lock()
	r := d.refreshes[key{t.String(), true}]
	d.mu.Unlock()
	if r != nil {
		work.Await(ctx, r.done)
	}
}

// fetchToKeep stores the source's response for t. It expires no later than the previous one, because a
// request that no client has made must not hide a new tag.
func (d *Documents) fetchToKeep(ctx context.Context, t target.Target) error {
	old := d.stored(ctx, t)
	doc, err := d.readUpstream(ctx, t, old, cacheapi.Options{Purpose: purpose.Completion})
	switch {
	case isDropped(t, err):
		d.save(ctx, t, newSourceless(nil))
		return nil
	case err != nil:
		return err
	}
	if doc = expired(doc); old.isNewer(doc) {
		doc.Fetched = old.Fetched.Add(time.Millisecond)
	}
	d.save(ctx, t, doc)
	return nil
}

// Archive copies this node's list and @latest of a module to the archive.
func (d *Documents) Archive(ctx context.Context, path string) {
	for _, kind := range []target.Kind{target.List, target.Latest} {
		t, err := target.ForModule(path, kind)
		if err != nil || d.Archived == nil {
			return
		}
		doc := d.stored(ctx, t)
		if doc.isSaved() {
			d.archive(ctx, t, doc)
		}
		if len(doc.Body) > 0 { // the go command needs no @latest then
			return
		}
	}
}
