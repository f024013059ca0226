package absence_test

import (
	"io"
	"slices"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/absence"
)

var (
	errNotFound = &cacheapi.Error{Reason: cacheapi.NotFound}
	errGone     = &cacheapi.Error{Reason: cacheapi.Gone}
	errOffline  = &cacheapi.Error{Reason: cacheapi.NotCached}
	errAssumed  = &cacheapi.Error{Reason: cacheapi.NotFound, Assumed: true}

	absences = []error{nil, errNotFound, errGone, errOffline, errAssumed}
	faults   = []error{
		&cacheapi.Error{Reason: cacheapi.Broken}, &cacheapi.Error{Reason: cacheapi.Slow}, &cacheapi.Error{Reason: cacheapi.Denied}, cacheapi.UnreachableCopy(), io.ErrUnexpectedEOF,
	}
)

func TestErrorReportsTheVerdict(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		evidence absence.Evidence
		want     cacheapi.Error
	}{
		"nobody was asked":        {absence.Evidence{Results: []error{nil}}, cacheapi.Error{Reason: cacheapi.Internal}},
		"all lack it":             {absence.Evidence{Results: []error{errNotFound, nil}, Path: gather(true, absence.No)}, *errNotFound},
		"one has removed it":      {absence.Evidence{Results: []error{errNotFound, errGone}}, *errGone},
		"one fails":               {absence.Evidence{Results: []error{errNotFound, faults[0]}}, cacheapi.Error{Reason: cacheapi.Broken, PartlyAbsent: true}},
		"one fails offline":       {absence.Evidence{Results: []error{errOffline, faults[0]}}, cacheapi.Error{Reason: cacheapi.Broken}},
		"two fail":                {absence.Evidence{Results: []error{faults[1], faults[0]}}, cacheapi.Error{Reason: cacheapi.Slow}},
		"a package":               {absence.Evidence{Results: faults, Path: gather(true, absence.No)}, *errAssumed},
		"a split module":          {absence.Evidence{Results: faults, Path: gather(true, absence.Yes)}, cacheapi.Error{Reason: cacheapi.Broken}},
		"an assumption stays one": {absence.Evidence{Results: []error{errGone, errAssumed}}, *errAssumed},
	} {
		got := *test.evidence.Err()
		got.Text = ""
		if got != test.want {
			t.Errorf("%s: got %#v, want %#v", name, got, test.want)
		}
	}
}

// The place that stores a file either supplies it or fails, so this covers every fault at that place,
// with every state of two others.
func TestFaultNeverTurnsAStoredFileIntoNotFound(t *testing.T) {
	t.Parallel()
	states := slices.Concat(absences, faults)
	for _, holder := range faults {
		for i := range len(states) * len(states) {
			a, b := states[i/len(states)], states[i%len(states)]
			for _, results := range [][]error{{holder, a, b}, {a, b, holder}, {a, absence.Combine(b, holder)}} {
				for _, path := range []absence.Path{{}, gather(false, absence.No), gather(true, absence.Yes), gather(true, absence.Unanswered)} {
					e := absence.Evidence{Results: results, Path: path}
					if absence.Decide(e) != absence.Unknown || e.Err().Reason.Absent() {
						t.Errorf("%+v: got %v", e, e.Err())
					}
				}
			}
		}
	}
}

func gather(inParentZip bool, isModule absence.Answer) absence.Path {
	return absence.Gather(func() bool { return inParentZip }, func() absence.Answer { return isModule })
}
