package jobs

import (
	"errors"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/lru"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Limits of the negative cache, which holds upstream's 404 and 410 responses.
const (
	notFoundTTL = time.Minute
	maxAbsent   = 64 << 10 // maximum number of entries; the oldest are evicted first
)

// maxFailures limits the entries in lastErrors and in lastAbsences, which are kept to explain
// failed builds. It covers about an hour at one error per second, in less than 2 MiB.
const maxFailures = 4096

// failureCache holds recent failures. The negative cache is not persisted: its entries are
// short-lived, and a flood of nonexistent names must not cause disk writes. Not-found errors have
// their own history, because go get looks up so many paths that they would displace real errors.
type failureCache struct {
	negatives                lru.Cache[string, negative]
	lastErrors, lastAbsences lru.Cache[string, failure]
}

func newFailureCache() failureCache {
	negatives := lru.New[string, negative](maxAbsent)
	lastErrors := lru.New[string, failure](maxFailures)
	lastAbsences := lru.New[string, failure](maxFailures)
	return failureCache{negatives, lastErrors, lastAbsences}
}

type negative struct {
	err       *cacheapi.Error
	requested time.Time
	expires   time.Time
}

type failure struct {
	detail *ringmodv1.ErrorDetail
	at     time.Time
}

// RecordFailure records err as the last failure for t, and adds a 404 or 410 to the negative cache.
// requested is when the failed request began. It does nothing if err is nil.
func (j *Jobs) RecordFailure(t target.Target, err error, requested time.Time) {
	if err == nil {
		return
	}
	e, ok := errors.AsType[*cacheapi.Error](err)
	if !ok {
		e = &cacheapi.Error{Reason: cacheapi.Internal, Err: err}
	}
	now, failures := time.Now(), j.failures.lastErrors
	if e.Reason.Absent() {
		failures = j.failures.lastAbsences
	}
	failures.Add(t.String(), failure{wire.Detail(e), now})
	if e.Reason.Missing() {
		ttl := notFoundTTL
		if e.RetryAfter > 0 { // the error came from another node's negative cache; do not extend its lifetime
			ttl = min(ttl, e.RetryAfter)
		}
		j.failures.negatives.Add(t.String(), negative{e, requested, now.Add(ttl)})
	}
}

// CachedNotFound returns the cached 404 or 410 for t, with its remaining lifetime in RetryAfter. It
// returns nil if there is none, or if it predates the module's latest refresh order.
func (j *Jobs) CachedNotFound(t target.Target) error {
	entry, _ := j.failures.negatives.Peek(t.String())
	left := time.Until(entry.expires)
	if left <= 0 || entry.requested.Before(j.Orders.Latest(t.Path).Given) {
		return nil
	}
	absence := *entry.err
	absence.RetryAfter, absence.NoCopy = left, false // an import may have arrived since
	return &absence
}

// NotFoundSince returns the cached 404 or 410 for t and when it was requested. The error is nil if there is none.
func (j *Jobs) NotFoundSince(t target.Target) (requested time.Time, _ *cacheapi.Error) {
	entry, _ := j.failures.negatives.Peek(t.String())
	if !time.Now().Before(entry.expires) {
		return time.Time{}, nil
	}
	return entry.requested, entry.err
}

// ForgetNotFound removes the cached 404 or 410 for t.
func (j *Jobs) ForgetNotFound(t target.Target) { j.failures.negatives.Remove(t.String()) }

// ClearNotFound removes cached 404s and 410s for t and for the versions of its module for which
// exists(version) is true. It scans the cached errors instead of looking up each version, because a
// module can have thousands of versions.
func (j *Jobs) ClearNotFound(t target.Target, exists func(version string) bool) {
	escaped, err := module.EscapePath(t.Path)
	if err != nil {
		return
	}
	negatives := j.failures.negatives
	negatives.Remove(t.String())
	for _, oldest, ok := negatives.GetOldest(); ok && time.Now().After(oldest.expires); _, oldest, ok = negatives.GetOldest() {
		negatives.RemoveOldest() // otherwise the scan grows to maxAbsent entries over time
	}
	for _, name := range negatives.Keys() {
		if !strings.HasPrefix(name, escaped+"/@v/") {
			continue
		}
		if file, err := target.Parse(name); err == nil && file.Kind.Immutable() && exists(file.Version) {
			negatives.Remove(name)
		}
	}
}

// Annotate adds the negative cache entry and the last error for h's target to h.
func (j *Jobs) Annotate(h *ringmodv1.Holding) {
	entry, _ := j.failures.negatives.Peek(h.GetTarget())
	last, _ := j.failures.lastErrors.Peek(h.GetTarget())
	absence, _ := j.failures.lastAbsences.Peek(h.GetTarget())
	if left := time.Until(entry.expires); left > 0 {
		h.Negative = &ringmodv1.Negative{Error: wire.Detail(entry.err), Age: durationpb.New(max(0, notFoundTTL-left)), Ttl: durationpb.New(left)}
	}
	if absence.at.After(last.at) {
		last = absence
	}
	if last.detail == nil {
		return
	}
	age := time.Since(last.at)
	h.LastError, h.LastErrorAge = proto.CloneOf(last.detail), durationpb.New(age)
	if after := h.LastError.GetRetryAfter(); after != nil {
		h.LastError.RetryAfter = durationpb.New(max(0, after.AsDuration()-age))
	}
}
