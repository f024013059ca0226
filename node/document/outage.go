package document

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/absence"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/source/hang"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/node/fault"
)

// publishedPackageDelay is how long a package of a published module waits for a source, of which it may have none.
const publishedPackageDelay = 2 * time.Second

// unknownListDelay is how long the list of an unknown module waits for a hanging source to recover. The go command
// ignores the failure for some, such as the paths above a replaced module.
const unknownListDelay = 10 * time.Second

// Hangs knows the sources that neither respond nor refuse connections.
type Hangs interface {
	// Known reports whether the source of t is known to hang.
	Known(ctx context.Context, t target.Target) bool
	// Check is like Known, but finds out.
	Check(ctx context.Context, t target.Target) bool
}

var errHanging = &cacheapi.Error{Reason: cacheapi.Slow, Source: "upstream", Text: "the module's source does not respond"}

var errThrottled = &cacheapi.Error{Reason: cacheapi.Slow, Source: "upstream", Text: "the module's source is rate limiting requests"}

// DespiteOutage serves a client's request by calling get. If the source fails, hangs or is throttled, it gives the
// response that lets the go command go on with the stored modules; see package pkgpath.
func (d *Documents) DespiteOutage(ctx context.Context, req cacheapi.Request, get getter) (*cacheapi.Object, error) {
	if req.Mode == cacheapi.OnlyIfCached && req.Target.Kind == target.Info { // it may join the fill that an earlier path lookup has left
		obj, err := d.untilHanging(ctx, req, true, get)
		if errors.Is(err, hang.ErrHangs) {
			err = fault.NotCached(req.Target)
		}
		return obj, err
	}
	isInternal := req.Hops > 0 || !req.Purpose.May(purpose.UseSubstitute)
	if req.Mode != cacheapi.AllowFill || isInternal || !pkgpath.Possible(req.Target) {
		return get(ctx, req)
	}
	t, start := req.Target, time.Now()
	obj, err := d.untilHanging(ctx, req, false, get)
	if errors.Is(err, hang.ErrHangs) {
		obj, err = d.whileHanging(ctx, req, start, get)
	}
	if err == nil || ctx.Err() != nil || !isSourceFailure(cacheapi.Details(err)) {
		return obj, err
	}
	failure := d.evidence(ctx, t, err).Err()
	selectsVersion := t.Kind == target.List || t.Kind == target.Latest
	if selectsVersion && len(d.zipVersions(ctx, t.Path, false)) > 0 {
		failure.Text = "the latest version is unknown (to select among cached versions, append /cached-only to GOPROXY): " + failure.Text
	}
	return nil, failure
}

// isInvalidated reports whether a recent webhook or refresh has outdated the source's last response for t. The
// client then waits even for a source that seems to hang, until an attempt has failed.
func (d *Documents) isInvalidated(ctx context.Context, t target.Target) bool {
	if t.Kind.Immutable() || time.Since(d.Jobs.Orders.Latest(t.Path).Given) >= FreshFor {
		return false
	}
	last, _ := d.backoffState(t)
	return last.at.IsZero() && d.isUsable(d.stored(ctx, t))
}

// isSourceFailure is false for a failure of this node, because the gateway tries another.
func isSourceFailure(e *cacheapi.Error) bool {
	switch e.Reason {
	case cacheapi.Broken, cacheapi.Slow, cacheapi.Denied:
		return true
	case cacheapi.Busy:
		return e.Source != "" || e.PartlyAbsent
	default:
		return false
	}
}

// untilHanging calls get, but fails with hang.ErrHangs if waiting for it is pointless: the source hangs, or it
// is throttled and either the result is optional or withoutSource has a response.
func (d *Documents) untilHanging(ctx context.Context, req cacheapi.Request, isOptional bool, get getter) (*cacheapi.Object, error) {
	t, start := req.Target, time.Now()
	if d.Hangs != nil && d.Hangs.Known(ctx, t) && !d.isInvalidated(ctx, t) {
		return nil, hang.ErrHangs
	}
	isPointless := func(ctx context.Context) bool {
		if d.hasPublishedParent(ctx, t) && absence.Decide(d.evidence(ctx, t, errHanging)) == absence.Assumed {
			return work.Sleep(ctx, publishedPackageDelay-time.Since(start)) == nil
		}
		isThrottled := queuing.From(ctx).ThrottledBy() != ""
		if isThrottled && !d.isInvalidated(ctx, t) && (isOptional || d.canServeWithoutSource(ctx, req)) {
			return true
		}
		if d.Hangs == nil {
			return false
		}
		hangs := d.Hangs.Known(ctx, t) || (d.isNearStored(ctx, t) && d.Hangs.Check(ctx, t))
		return hangs && !d.isInvalidated(ctx, t)
	}
	// The body of a document or .info stays readable after the context has ended.
	return hang.Call(ctx, d.Log, isPointless, func(ctx context.Context) (*cacheapi.Object, error) { return get(ctx, req) })
}

// isAnswer reports whether err is nil, or another result of getStale than "unknown".
func isAnswer(err error) bool {
	return !cacheapi.IsOutage(err) && cacheapi.ReasonOf(err) != cacheapi.NotCached
}

// errNeedsSource is the error of withoutSource if it has no response.
var errNeedsSource = errors.New("the request needs the source")

// withoutSource returns the response that lets the go command go on while the source hangs or is throttled.
// An error other than errNeedsSource is "not found", or one that the go command ignores.
func (d *Documents) withoutSource(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	t := req.Target
	if !t.Kind.Immutable() {
		if obj, err := d.getStale(ctx, req); isAnswer(err) {
			return obj, err
		}
	}
	if data := d.readProvisional(ctx, t); data != nil {
		return d.provisionalObject(t, data), nil
	}
	cause := errHanging
	if queuing.From(ctx).ThrottledBy() != "" {
		cause = errThrottled
	}
	if e := d.evidence(ctx, t, cause); absence.Decide(e) == absence.Assumed || d.isLookupAbove(ctx, t) {
		return nil, e.Err()
	}
	return nil, errNeedsSource
}

func (d *Documents) canServeWithoutSource(ctx context.Context, req cacheapi.Request) bool {
	return !errors.Is(cacheapi.Discard(d.withoutSource(ctx, req)), errNeedsSource)
}

// whileHanging responds without the source if it can. Otherwise the request is likely to time out, so it
// calls get only if the client surely cannot do without the file.
func (d *Documents) whileHanging(ctx context.Context, req cacheapi.Request, start time.Time, get getter) (*cacheapi.Object, error) {
	if obj, err := d.withoutSource(ctx, req); !errors.Is(err, errNeedsSource) {
		return obj, err
	}
	t := req.Target
	if d.IsAboveModule(t) && !slices.Contains(d.zipVersions(ctx, t.Path, true), t.Version) {
		return nil, errHanging
	}
	namesVersion := t.Kind != target.List && t.Kind != target.Latest
	if namesVersion || d.Hangs == nil {
		return get(ctx, req)
	}
	if d.isModuleHere(ctx, t.Path) { // with an exact version, go get ignores the error
		return nil, errHanging
	}
	stillHangs := func(ctx context.Context) bool { return time.Since(start) > unknownListDelay && d.Hangs.Known(ctx, t) }
	obj, err := hang.Call(ctx, d.Log, stillHangs, func(ctx context.Context) (*cacheapi.Object, error) { return get(ctx, req) })
	if errors.Is(err, hang.ErrHangs) {
		return nil, errHanging
	}
	return obj, err
}

// getStale returns the document that a client would get after the source has timed out.
func (d *Documents) getStale(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	req.Mode = cacheapi.OnlyIfCached
	return d.Get(ctx, req)
}
