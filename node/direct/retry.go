package direct

import (
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/outcomes"
	"github.com/ringmod/ringmod/internal/work"
)

// transience is the way in which a failure may pass within seconds.
type transience uint8

const (
	lasting      transience = iota
	dropped                 // the connection was cut, or one of the host's servers has failed or lags
	loginDropped            // by an SSH server, before the login
	overloaded              // the host has declined the work
)

var (
	dropBackoff     = work.Backoff{Min: 250 * time.Millisecond, Max: 4 * time.Second}
	overloadBackoff = work.Backoff{Min: 1500 * time.Millisecond, Max: 3 * time.Second}
)

const (
	// A host that stays overloaded is throttled for as long as that has lasted, within these bounds.
	minOverloadPause = 10 * time.Second
	maxOverloadPause = time.Minute
)

// retries returns how often a request that fails with e is repeated.
func (e *hostError) retries() int {
	switch {
	case e.transience == lasting:
		return 0
	case e.discovery: // a stored tag can replace the page
		return 1
	case e.transience == overloaded:
		return 2
	case e.transience == loginDropped:
		return 6
	}
	return 3
}

// workload separates the errors of transfers from those of small requests, which an overloaded host often still serves.
func workload(large bool) string {
	if large {
		return "transfers"
	}
	return "listings"
}

// planRetry reports whether to repeat a request that has failed with e after some earlier tries, and after what pause.
// If not, the pause is that for a host that is overloaded. Once failures have outlasted the retries of a request,
// none is repeated until one succeeds, because that would multiply the host's load and delay every fallback.
func (r *request) planRetry(host *outcomes.Record, large bool, e *hostError, earlier int) (pause time.Duration, retry bool) {
	if e.transience == lasting || r.options.Completion { // background work has its own retries
		return 0, false
	}
	outage, ongoing := host.Problem(outcomes.Errors, workload(large))
	switch {
	case ongoing:
	case earlier >= e.retries():
		outage.First = time.Now()
	case e.transience == overloaded:
		return overloadBackoff.Ceiling(earlier), true
	default:
		return dropBackoff.Delay(earlier), true
	}
	host.Note(outcomes.Event{Kind: outcomes.Errors, Subject: workload(large), Module: r.target.Path, Err: &cacheapi.Error{Reason: e.reason, Text: e.matched}})
	return min(max(time.Since(outage.First), minOverloadPause), maxOverloadPause), false
}
