package fill

import (
	"cmp"
	"context"
	"errors"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/absence"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/route"
)

// This file tries the sources of a fill in order.

// useFunc reads, verifies and keeps the content of a file from one source.
type useFunc = func(*route.Supply) error

// source passes the content of a file to use, if it has that. done is false if the next source should be tried.
// The callback may have consumed part of a source that then failed.
type source func(ctx context.Context, t target.Target, use func(*route.Supply) error) (done bool, err error)

// trySources tries the sources of t in order, until one is done. If failover reaches this
// node while another local fill is fetching t from upstream, that fill is returned.
//
// For a zip, use is zipFill.fillFrom. For other files it calls readSmall.
func (f *operation) trySources(ctx context.Context, t target.Target, fl *flight, use func(*route.Supply) error) (other *flight, err error) {
	coordinators := func(ctx context.Context, t target.Target, use func(*route.Supply) error) (done bool, err error) {
		other, err = f.fromCoordinators(ctx, t, fl, use)
		return true, err
	}
	for _, try := range []source{f.Routes.Region, f.fromImport, coordinators} {
		if done, err := try(ctx, t, use); done {
			return other, err
		}
	}
	return nil, fault.NotCached(t)
}

// fromCoordinators tries the coordinators of t, which may include this node. While their source is unavailable, it
// uses another region's copy.
func (f *operation) fromCoordinators(ctx context.Context, t target.Target, fl *flight, use func(*route.Supply) error) (other *flight, err error) {
	failover := f.Routes.Failover()
	failover.IsAwaited = func() bool { return !f.options.IsPrefetch() && f.flights.mayForward(fl) && !fl.snapshot().local }
	try := func(ctx context.Context, c route.Coordinator) (err error) {
		switch {
		case !f.options.May(purpose.FailOver) && c != fl.first:
			return route.ErrStop
		case c.Self:
			other, err = f.coordinate(ctx, t, fl, use)
			return err
		case !f.flights.demote(fl):
			return route.ErrStop
		}
		return f.forward(ctx, t, c, use)
	}
	run := func(ctx context.Context) error { return failover.Run(ctx, t, fl.first, try) }
	if f.Files.IsPrivate(t) { // its coordinator always searches
		err = run(ctx)
		return other, err
	}
	err = failover.OrCopy(ctx, route.Fetch{
		Target: t, Run: run, IsForwarded: !f.flights.mayForward(fl),
		UseCopy: func(obj *cacheapi.Object) error {
			if err := f.acquireSearchSlot(ctx, t); err != nil {
				_ = obj.Body.Close()
				return err
			}
			return f.Routes.UseCopy(t, obj, use)
		},
		Progress: func() int64 { return fl.snapshot().written },
	})
	return other, err
}

// coordinate acts as t's coordinator: it gets t from a former home region, the archive or upstream.
// If another fill on this node is already doing so, it returns that fill instead.
func (f *operation) coordinate(ctx context.Context, t target.Target, fl *flight, use func(*route.Supply) error) (other *flight, err error) {
	if other := f.flights.promote(fl); other != nil {
		return other, nil
	}
	if !fl.first.Self {
		if err := f.acquireSearchSlot(ctx, t); err != nil {
			return nil, err
		}
		if obj, err := f.Files.Open(ctx, t); err == nil { // another fill has stored it in the meantime, on behalf of another node
			defer obj.Body.Close()
			return nil, use(route.NodeSupply(obj))
		}
	}
	if done, err := f.Routes.FormerHomes(ctx, t, f.options, use); done {
		return nil, err
	}
	return nil, f.fetchExternal(ctx, t, use)
}

// fetchExternal gets t from the archive or upstream; t is missing only if both lack it. If no
// checksum database covers t, upstream's content must match the archived hash, if there is one.
func (f *operation) fetchExternal(ctx context.Context, t target.Target, use func(*route.Supply) error) error {
	if !f.Routes.HasSource() {
		return f.offlineError(t)
	}
	f.startLookup(ctx, t)
	archive := f.Routes.ReadArchive(ctx, t, use)
	if archive.Done {
		return archive.Err
	}
	var h1 string
	if f.database(t) == nil && !f.Routes.Upstream.Offline() {
		if archive.Retry(ctx, true) {
			return archive.Err
		}
		var allowed bool
		if h1, allowed = archive.AllowsUpstream(ctx, f.Files.IsPrivate(t)); !allowed {
			return archive.Failure()
		}
	}
	unreadableCopy, err := f.copyOrFetch(ctx, t, h1, archive.Err == nil, use)
	if err == nil || ctx.Err() != nil || errors.Is(err, fault.ErrDisk) {
		return err
	}
	reason := cacheapi.ReasonOf(err)
	hasUpstream := reason != cacheapi.NotCached
	if f.Routes.Archive != nil {
		if err := f.acquireSearchSlot(ctx, t); err != nil {
			return err
		}
	}
	if archive.Retry(ctx, hasUpstream) {
		return archive.Err
	}
	if !reason.Absent() {
		return err
	}
	var nodes error // after an offline miss, the gateway asks them
	missingUpstream := reason.Missing() && !t.Kind.Sumdb()
	if missingUpstream && (unreadableCopy || f.mayHaveUnreachableCopy(ctx, t)) {
		nodes = cacheapi.UnreachableCopy()
	}
	result := absence.Combine(err, archive.Result(ctx, hasUpstream), nodes)
	result.NoCopy = result.Reason.Missing() && (result.NoCopy || f.foundNoFile)
	return result
}

// copyOrFetch gets t from upstream, where its hash must be h1 unless that is empty. If mayCopy is set and no checksum
// database covers t, another node's copy prevails. unreadableCopy is as for useAnyCopy.
func (f *operation) copyOrFetch(ctx context.Context, t target.Target, h1 string, mayCopy bool, use func(*route.Supply) error) (unreadableCopy bool, err error) {
	defer func() {
		if err != nil { // the next coordinator must not wait for this one
			f.claims.set(f.claim, t, noClaim)
		}
	}()
	mayCopy = mayCopy && f.Cluster != nil
	// This one read decides, because another region's record may arrive at any time.
	if mayCopy && !f.mayBeElsewhere(ctx, t) {
		f.expected, f.isFirstZip, mayCopy = "", f.mayDifferByRegion(t), false
	} else {
		f.expected, f.isFirstZip = f.expectedHash(ctx, t), false
	}
	if err := f.fixCommit(ctx, t); err != nil {
		return false, err
	}
	if f.needsNoSearch(ctx, t) {
		if err = f.fetchUnsearched(ctx, t, h1, use); err == nil || ctx.Err() != nil || errors.Is(err, fault.ErrDisk) {
			return false, err
		}
	}
	var usedCopy bool
	if mayCopy && f.expected == "" {
		if usedCopy, unreadableCopy = f.useAnyCopy(ctx, t, use); usedCopy {
			return false, nil
		}
	}
	if err != nil && cacheapi.ReasonOf(err) != cacheapi.NotCached { // the source has just been tried
		return unreadableCopy, err
	}
	if f.Routes.Upstream.Offline() {
		return unreadableCopy, f.offlineError(t)
	}
	f.findCommit(ctx, t)
	f.slot.Release()
	defer f.awaitLookupIfBusy(ctx, t)()
	err = f.fetchUpstream(ctx, t, h1, use)
	searchesAgain := errors.Is(err, errOtherCopy) || (err != nil && f.expected != "")
	if (mayCopy || f.isFirstZip) && searchesAgain && ctx.Err() == nil {
		if usedCopy, unreadableCopy = f.useAnyCopy(ctx, t, use); usedCopy {
			return false, nil
		}
	}
	return unreadableCopy, err
}

// offlineError returns the error for a miss without upstream. If t is private only on other nodes, this
// node cannot store it, so its miss proves nothing and the error makes the request fail over.
func (f *Fills) offlineError(t target.Target) error {
	if f.CheckPattern == nil {
		return fault.Offline(t)
	}
	return cmp.Or(f.CheckPattern(t.Path), fault.Offline(t))
}

// fromImport is the source of the files that an import supplies. If no checksum database covers t, the
// content must match the hash recorded in the archive, if there is one.
func (f *operation) fromImport(ctx context.Context, t target.Target, use func(*route.Supply) error) (done bool, err error) {
	if f.options.Import == nil {
		return false, nil
	}
	f.startLookup(ctx, t)
	s := &route.Supply{Source: cacheapi.Upstream, Name: "bundle", Imported: true}
	if f.database(t) == nil {
		if s.H1, err = f.Routes.ArchivedHash(ctx, t); err != nil {
			return true, err
		}
	}
	body, size, err := f.options.Import.Open(ctx, t)
	if err != nil {
		return true, err
	}
	defer body.Close()
	s.Body, s.Size, s.Close = body, size, body.Close
	if err = use(s); err == nil {
		f.Jobs.Metrics.Supplied(t.Kind, route.FromUpstream)
	}
	return true, err
}
