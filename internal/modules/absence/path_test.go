package absence_test

import (
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/absence"
)

func TestOnlyAnAbsenceAnswersNo(t *testing.T) {
	t.Parallel()
	for want, errs := range map[absence.Answer][]error{absence.Yes: {nil}, absence.No: {errNotFound, errGone, errOffline}, absence.Unanswered: faults} {
		for _, err := range errs {
			if got := absence.AnswerTo(err); got != want {
				t.Errorf("%v: got answer %d, want %d", err, got, want)
			}
		}
	}
	if got := absence.AnswerOf(true, true); got != absence.Yes {
		t.Errorf("complete and successful search: got answer %d", got)
	}
}

func TestPackagePathIsUnknownUntilSomePlaceHasBeenTried(t *testing.T) {
	t.Parallel()
	if got := absence.Decide(absence.Evidence{Results: []error{nil}, Path: gather(true, absence.No)}); got != absence.Unknown {
		t.Errorf("got verdict %d", got)
	}
}

func TestPartialAbsenceCarriesOverToTheNextDecision(t *testing.T) {
	t.Parallel()
	if got := absence.Combine(faults[1], absence.Combine(errNotFound, faults[0])); !got.PartlyAbsent {
		t.Errorf("got %#v", got)
	}
}

func TestEveryReasonIsAFailureExceptTheFourAbsences(t *testing.T) {
	t.Parallel()
	for reason := range cacheapi.Reason(32) { // includes reasons that a later release may add
		err, want := &cacheapi.Error{Reason: reason}, absence.Unknown
		if reason == cacheapi.NotFound || reason == cacheapi.Gone || reason == cacheapi.NotCached || reason == cacheapi.Purged {
			want = absence.Absent
		}
		for _, results := range [][]error{{err}, {nil, err}, {errNotFound, err}, {err, errOffline}} {
			if got := absence.Decide(absence.Evidence{Results: results}); got != want {
				t.Errorf("%v: got verdict %d, want %d", results, got, want)
			}
		}
	}
}
