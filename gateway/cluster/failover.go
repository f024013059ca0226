package cluster

import (
	"errors"

	"google.golang.org/grpc/codes"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/rpc/wire"
)

// step is what follows a call that brought no object.
type step uint8

const (
	// give: the error is the answer.
	stepFail step = iota
	// fill: the node has not got it, which says nothing: ask the coordinator, with
	// leave to fill.
	stepFill
	// next: the node is of no use. Ask another; the next coordinator where this was
	// one.
	stepNext
	// retry: the node has too much to do. Ask another, if the budget has room.
	stepRetry
	// elsewhere: the coordinator has spoken, and all that is left to hope for is a
	// copy: ask all others that may hold one, then the error is the answer.
	stepFindCopy
)

// steps is the table of what follows, by what the node said: to a call that was
// OnlyIfCached, to one that had leave to fill, and to one that had it for what
// changes, of which an old copy is no better than a no.
var steps = [...]struct{ cached, immutable, mutable step }{
	cache.Internal:  {stepNext, stepNext, stepNext},
	cache.NotFound:  {stepFill, stepFindCopy, stepFail},
	cache.Gone:      {stepFill, stepFindCopy, stepFail},
	cache.NotCached: {stepFill, stepFindCopy, stepFindCopy},
	cache.Malformed: {stepFail, stepFail, stepFail},
	cache.Denied:    {stepFill, stepFindCopy, stepFail},
	cache.Busy:      {stepRetry, stepRetry, stepRetry},
	cache.Broken:    {stepFill, stepFindCopy, stepFindCopy},
	cache.Slow:      {stepFill, stepFindCopy, stepFindCopy},
	cache.Mismatch:  {stepFill, stepFindCopy, stepFail},
	cache.Purged:    {stepFail, stepFail, stepFail},
}

// stepAfter looks err up. What is not in the table is trouble with the node or
// the way to it, which says nothing of the object.
func stepAfter(err error, mode cache.Mode, immutable bool) step {
	if e, ok := errors.AsType[*cache.Error](err); ok {
		if int(e.Reason) >= len(steps) {
			return stepNext
		}
		row := steps[e.Reason]
		switch {
		case mode != cache.AllowFill:
			return row.cached
		case immutable:
			return row.immutable
		default:
			return row.mutable
		}
	}
	if isOverloaded(err) {
		return stepRetry
	}
	return stepNext
}

// isThrottled reports whether err, from the node with that ID, is an upstream's rate limit rather than
// the node's own overload.
func isThrottled(err error, node string) bool {
	e, ok := errors.AsType[*cache.Error](err)
	return ok && e.Reason == cache.Busy && e.Source != "" && e.Source != node
}

// crowded reports whether err says that a node is busy, not dead.
func isOverloaded(err error) bool {
	e, ok := errors.AsType[*wire.PeerError](err)
	return ok && e.Code == codes.ResourceExhausted
}

// why names err in metrics.
func failoverReason(err error) string {
	if e, ok := errors.AsType[*cache.Error](err); ok {
		return e.Reason.String()
	}
	e, ok := errors.AsType[*wire.PeerError](err)
	switch {
	case isOverloaded(err):
		return cache.Busy.String()
	case ok && e.Code == codes.DataLoss:
		return "corrupt"
	case errors.Is(err, wire.ErrSilent):
		return "silent"
	default:
		return "unreachable"
	}
}

// goesOn reports whether the rest of an object is worth asking for elsewhere after
// its body has failed with err: always when the node is to blame; and when a copy
// is known to exist, also when the node says that it cannot get at it.
func canResume(err error, copyExists bool) bool {
	if _, ok := errors.AsType[*wire.PeerError](err); ok {
		return true
	}
	if e, ok := errors.AsType[*cache.Error](err); ok {
		switch e.Reason {
		case cache.Internal, cache.Busy:
			return true
		case cache.Broken, cache.Slow, cache.NotCached:
			return copyExists
		}
	}
	return false
}

// spoken reports whether err is what a coordinator says of upstream, after which
// there is nothing to hope for but a copy.
func isFillFailure(err error) bool {
	_, ok := errors.AsType[*cache.Error](err)
	return ok && stepAfter(err, cache.AllowFill, true) == stepFindCopy
}
