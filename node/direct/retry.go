package direct

import (
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/source/outcomes"
	"github.com/ringmod/ringmod/internal/work"
)

// transience is the way in which a failure may pass within seconds.
type transience uint8

const (
	lasting      transience = iota
	dropped                 // the connection was cut, or one of the host's servers has failed or lags
	loginDropped            // by an SSH server, before the login
	unavailable             // the host has returned 503 without Retry-After, or has failed after an SSH login
)

var dropBackoff = work.Backoff{Min: 250 * time.Millisecond, Max: 4 * time.Second}

// retries returns how often a request that fails with e is repeated.
func (e *hostError) retries() int {
	switch {
	case e.transience == lasting:
		return 0
	case e.discovery: // a stored tag can replace the page
		return 1
	case e.transience == unavailable:
		return 5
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

// mayRetry reports whether to repeat a request that has failed with e after some earlier tries. Once failures have outlasted
// the retries of a request, none is repeated until one succeeds, because that would multiply the host's load and delay every fallback.
func (r *request) mayRetry(host *outcomes.Record, large bool, e *hostError, earlier int) bool {
	if e.transience == lasting || !r.options.May(purpose.RetryRepository) { // background work has its own retries
		return false
	}
	if _, ongoing := host.Problem(outcomes.Errors, workload(large)); !ongoing && earlier < e.retries() {
		return true
	}
	host.Note(outcomes.Event{Kind: outcomes.Errors, Subject: workload(large), Module: r.target.Path, Err: &cacheapi.Error{Reason: e.reason, Text: e.matched}})
	return false
}
