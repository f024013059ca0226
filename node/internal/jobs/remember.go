package jobs

import (
	"errors"
	"strings"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/mod/module"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// How long upstream's "no" is repeated without asking again.
const (
	notFoundTTL = time.Minute
	goneTTL     = 10 * time.Minute
	maxAbsent   = 64 << 10 // names; beyond, those told longest ago make room
)

// maxFailures is how many failures of one sort are kept, to explain why a
// build has failed: an hour of trouble, in less than 2 MiB.
const maxFailures = 4096

// memory is what has failed lately. Upstream's "no" lives here alone: it is short-lived, and a
// flood of absent names must not become disk writes. Among the failures absence has room of its
// own: go get probes so many names that it would displace what matters.
type failureCache struct {
	negatives                *lru.Cache[string, negative]
	lastErrors, lastAbsences *lru.Cache[string, failure]
}

func newFailureCache() failureCache {
	negatives, _ := lru.New[string, negative](maxAbsent)
	lastErrors, _ := lru.New[string, failure](maxFailures)
	lastAbsences, _ := lru.New[string, failure](maxFailures)
	return failureCache{negatives, lastErrors, lastAbsences}
}

type negative struct {
	err       *cache.Error
	requested time.Time
	expires   time.Time
}

type failure struct {
	detail *ringmodv1.ErrorDetail
	at     time.Time
}

// ttlOf returns how long an absence is believed from upstream's word on.
func ttlOf(err *cache.Error) time.Duration {
	if err.Reason == cache.Gone {
		return goneTTL
	}
	return notFoundTTL
}

// Remember keeps upstream's "no" to a question of that time for a while, to answer with, and
// every failure, to explain it. err may be nil.
func (j *Jobs) RecordFailure(t target.Target, err error, requested time.Time) {
	if err == nil {
		return
	}
	e, ok := errors.AsType[*cache.Error](err)
	if !ok {
		e = &cache.Error{Reason: cache.Internal, Err: err}
	}
	now, failures := time.Now(), j.failures.lastErrors
	if e.Reason.Absent() {
		failures = j.failures.lastAbsences
	}
	failures.Add(t.String(), failure{wire.Detail(e), now})
	if e.Reason.Missing() {
		ttl := ttlOf(e)
		if e.RetryAfter > 0 { // another node remembers it and has told us
			ttl = min(ttl, e.RetryAfter)
		}
		j.failures.negatives.Add(t.String(), negative{e, requested, now.Add(ttl)})
	}
}

// Absence returns upstream's "no" to t that is still believed, with the time for which it is: one
// that was asked for since the latest order to refresh its module.
func (j *Jobs) CachedNotFound(t target.Target) error {
	entry, _ := j.failures.negatives.Peek(t.String())
	left := time.Until(entry.expires)
	if left <= 0 || entry.requested.Before(j.Orders.Latest(t.Path).Given) {
		return nil
	}
	absence := *entry.err
	absence.RetryAfter = left
	return &absence
}

// Forget drops the "no" to t and to those versions of its module that exist. It looks at what
// is absent and not at what exists: lists can have many thousands of lines.
func (j *Jobs) ClearNotFound(t target.Target, exists func(version string) bool) {
	escaped, err := module.EscapePath(t.Path)
	if err != nil {
		return
	}
	negatives := j.failures.negatives
	negatives.Remove(t.String())
	for _, name := range negatives.Keys() {
		if !strings.HasPrefix(name, escaped+"/@v/") {
			continue
		}
		if file, err := target.Parse(name); err == nil && file.Kind.Immutable() && exists(file.Version) {
			negatives.Remove(name)
		}
	}
}

// Recall adds to a holding what is remembered of its target.
func (j *Jobs) Annotate(h *ringmodv1.Holding) {
	entry, _ := j.failures.negatives.Peek(h.GetTarget())
	last, _ := j.failures.lastErrors.Peek(h.GetTarget())
	absence, _ := j.failures.lastAbsences.Peek(h.GetTarget())
	if left := time.Until(entry.expires); left > 0 {
		h.Negative = &ringmodv1.Negative{Error: wire.Detail(entry.err), Age: durationpb.New(max(0, ttlOf(entry.err)-left)), Ttl: durationpb.New(left)}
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
