package cacheapi_test

import (
	"errors"
	"fmt"
	"io/fs"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

func TestEachReasonIsAnAbsenceAnOutageOrARefusal(t *testing.T) {
	t.Parallel()
	type class struct{ absent, missing, outage bool }
	classes := map[cacheapi.Reason]class{
		cacheapi.NotFound:  {absent: true, missing: true},
		cacheapi.Gone:      {absent: true, missing: true},
		cacheapi.NotCached: {absent: true},
		cacheapi.Purged:    {absent: true},
		cacheapi.Internal:  {outage: true},
		cacheapi.Busy:      {outage: true},
		cacheapi.Broken:    {outage: true},
		cacheapi.Slow:      {outage: true},
		cacheapi.Malformed: {},
		cacheapi.Denied:    {},
		cacheapi.Mismatch:  {},
	}
	if len(classes) != len(cacheapi.Reasons()) {
		t.Error("the table lacks a reason")
	}
	for reason, want := range classes {
		err := fmt.Errorf("wrapped: %w", &cacheapi.Error{Reason: reason})
		if got := (class{reason.Absent(), reason.Missing(), cacheapi.IsOutage(err)}); got != want {
			t.Errorf("%v: got %+v, want %+v", reason, got, want)
		}
		if errors.Is(err, fs.ErrNotExist) != want.absent || errors.Is(err, fs.ErrPermission) {
			t.Errorf("%v matches the wrong errors of package fs", reason)
		}
	}
}

func TestUnclassifiedErrorsAndUnreachableCopiesAreOutages(t *testing.T) {
	t.Parallel()
	for _, err := range []error{nil, fs.ErrNotExist, cacheapi.UnreachableCopy()} {
		if cacheapi.IsOutage(err) != (err != nil) || cacheapi.Details(err).Reason.Absent() || cacheapi.IsUnreachable(err) {
			t.Errorf("%v: outage = %t, details %#v", err, cacheapi.IsOutage(err), cacheapi.Details(err))
		}
	}
}

// Concurrent requests share errors, and callers change the result of Details.
func TestDetailsReturnsACopy(t *testing.T) {
	t.Parallel()
	shared := &cacheapi.Error{Reason: cacheapi.NotFound, Assumed: true}
	if got := cacheapi.Details(shared); got == shared || *got != *shared {
		t.Errorf("got %#v at %p, from %p", got, got, shared)
	}
}
