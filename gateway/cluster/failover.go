package cluster

import (
	"errors"

	"google.golang.org/grpc/codes"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
)

// step is the action to take after a call fails.
type step uint8

const (
	// stepFail returns the error to the client.
	stepFail step = iota
	// stepFill follows an inconclusive miss on one node: try the coordinator with AllowFill.
	stepFill
	// stepNext follows a node failure: try another node, or the next coordinator if filling.
	stepNext
	// stepRetry follows an overload: try another node if the retry budget allows.
	stepRetry
	// stepFindCopy follows a failed fill: look for a copy on the other replicas, or else fail.
	stepFindCopy
)

// steps maps a node's error to the next step. The first column applies to OnlyIfCached calls, the
// others to AllowFill calls. For a mutable object, NotFound is preferred to an outdated copy.
var steps = [...]struct{ cached, immutable, mutable step }{
	cacheapi.Internal:  {stepNext, stepNext, stepNext},
	cacheapi.NotFound:  {stepFill, stepFindCopy, stepFail},
	cacheapi.Gone:      {stepFill, stepFindCopy, stepFail},
	cacheapi.NotCached: {stepFill, stepFindCopy, stepFindCopy},
	cacheapi.Malformed: {stepFail, stepFail, stepFail},
	cacheapi.Denied:    {stepFill, stepFindCopy, stepFail},
	cacheapi.Busy:      {stepRetry, stepRetry, stepRetry},
	cacheapi.Broken:    {stepFill, stepFindCopy, stepFindCopy},
	cacheapi.Slow:      {stepFill, stepFindCopy, stepFindCopy},
	cacheapi.Mismatch:  {stepFill, stepFindCopy, stepFail},
	cacheapi.Purged:    {stepFail, stepFail, stepFail},
}

// stepAfter returns the step that follows err. Unrecognized errors count as node failures.
func stepAfter(err error, mode cacheapi.Mode, immutable bool) step {
	if e, ok := errors.AsType[*cacheapi.Error](err); ok {
		if int(e.Reason) >= len(steps) {
			return stepNext
		}
		row := steps[e.Reason]
		switch {
		case mode != cacheapi.AllowFill:
			return row.cached
		case e.NoCopy:
			return stepFail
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

// isThrottled reports whether err is an upstream's rate limit, not overload of the given node.
func isThrottled(err error, node string) bool {
	e, ok := errors.AsType[*cacheapi.Error](err)
	return ok && e.Reason == cacheapi.Busy && e.Source != "" && e.Source != node
}

func isOverloaded(err error) bool {
	e, ok := errors.AsType[*wire.PeerError](err)
	return ok && e.Code == codes.ResourceExhausted
}

// failoverReason returns the "reason" label of ringmod_cluster_failovers_total for err.
func failoverReason(err error) string {
	if e, ok := errors.AsType[*cacheapi.Error](err); ok {
		return e.Reason.String()
	}
	e, ok := errors.AsType[*wire.PeerError](err)
	switch {
	case isOverloaded(err):
		return cacheapi.Busy.String()
	case ok && e.Code == codes.DataLoss:
		return "corrupt"
	case errors.Is(err, wire.ErrSilent):
		return "silent"
	default:
		return "unreachable"
	}
}

// canResume reports whether a body that failed with err can be resumed on another node. It can if
// the node itself failed, or if the node could not obtain the data but copyExists is true.
func canResume(err error, copyExists bool) bool {
	if _, ok := errors.AsType[*wire.PeerError](err); ok {
		return true
	}
	if e, ok := errors.AsType[*cacheapi.Error](err); ok {
		switch e.Reason {
		case cacheapi.Internal, cacheapi.Busy:
			return true
		case cacheapi.Broken, cacheapi.Slow, cacheapi.NotCached:
			return copyExists
		}
	}
	return false
}

// isFillFailure reports whether err is from a failed fill, after which only a cached copy helps.
func isFillFailure(err error) bool {
	_, ok := errors.AsType[*cacheapi.Error](err)
	return ok && stepAfter(err, cacheapi.AllowFill, true) == stepFindCopy
}
