// Package absence decides whether a file that no place has supplied is "not found" or unknown.
//
// The go command takes 404 as final, or falls through to the next proxy, so a wrong one hides a stored
// module or bypasses the cache. But it also stops at any other error for a package path. Every member
// that combines the results of several places does so with [Decide]. The package does no I/O.
//
// A file is absent only if every place that may have it says so: upstream, the archive and the other nodes.
// The exception is a path that is a directory in a parent module's zip. A zip never contains a nested module,
// so that path was a package in that version. It may have become a module since, so absence is only [Assumed],
// and never for a path of which any version is known. During an outage, go get therefore fails for a package in
// a directory that used to be a module, if the cluster has a version of that module.
package absence

import (
	"cmp"
	"slices"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

// Evidence is what a member has found out about a file that it could not get.
type Evidence struct {
	// Results has the error of each place that may have the file: an upstream, the archive or other nodes. A place
	// that is known to lack it may be nil instead. Among equally relevant errors, clients get the first.
	Results []error
	// Path is the result of Gather. Without it, a failure is never taken for an absence.
	Path Path
}

// Verdict is the result of Decide.
type Verdict uint8

// The verdicts.
const (
	Unknown Verdict = iota // a place that may have the file could not answer
	Absent                 // every place lacks it
	Assumed                // a place could not answer, but the path appears to be a package
)

// Decide returns the verdict for e. The error of one decision can be a result in the next.
func Decide(e Evidence) Verdict {
	switch failed := slices.ContainsFunc(e.Results, isFailure); {
	case failed && e.Path.IsPackage():
		return Assumed
	case failed, !slices.ContainsFunc(e.Results, isAbsence):
		return Unknown
	case slices.ContainsFunc(e.Results, isAssumed):
		return Assumed
	}
	return Absent
}

func isAbsence(err error) bool { return cacheapi.ReasonOf(err).Absent() }
func isFailure(err error) bool { return err != nil && !isAbsence(err) }
func isAssumed(err error) bool { return cacheapi.Details(err).Assumed }
func isGone(err error) bool    { return cacheapi.ReasonOf(err) == cacheapi.Gone }
func isMissing(err error) bool {
	return cacheapi.ReasonOf(err).Missing() || cacheapi.Details(err).PartlyAbsent
}

// Err returns the error that reports the verdict for e.
func (e Evidence) Err() *cacheapi.Error {
	switch Decide(e) {
	case Absent:
		return cacheapi.Details(cmp.Or(e.first(isGone), e.first(isAbsence)))
	case Assumed:
		// Text that a client sees must not name the parent, which its token may exclude.
		return &cacheapi.Error{Reason: cacheapi.NotFound, Assumed: true, Text: "the path is a directory of another module, and its source has not responded"}
	}
	failure := cacheapi.Details(e.first(isFailure))
	failure.PartlyAbsent = e.first(isMissing) != nil
	return failure
}

func (e Evidence) first(match func(error) bool) error {
	if i := slices.IndexFunc(e.Results, match); i >= 0 {
		return e.Results[i]
	}
	return nil
}

// Combine returns the error for some results, without evidence about the path.
func Combine(results ...error) *cacheapi.Error { return Evidence{Results: results}.Err() }
