package coverage_test

import (
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cluster/coverage"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func down(id string) *ringmodv1.Gap {
	return &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_UNREACHABLE, Member: id, Detail: "timeout"}
}

func TestCheckFailsOnlyForAPartialResponse(t *testing.T) {
	t.Parallel()
	resp := &ringmodv1.UsesResponse{Coverage: coverage.New()}
	if got, covered := coverage.Of(resp).Partial(); got != resp || coverage.Check(covered) != nil {
		t.Errorf("complete response: got %v, %v", got, covered)
	}
	coverage.Merge(resp.GetCoverage(), coverage.New(down("n1")))
	if _, covered := coverage.Of(resp).Partial(); !errors.Is(coverage.Check(covered), coverage.ErrPartial) {
		t.Errorf("partial response: got %v", covered)
	}
}

func TestMergeSortsGapsAndDropsDuplicates(t *testing.T) {
	t.Parallel()
	got := coverage.New(down("n2"))
	coverage.Merge(got, coverage.New(down("n2"), down("n1")))
	coverage.Merge(got, nil)
	if want := (&ringmodv1.Coverage{Partial: true, Gaps: []*ringmodv1.Gap{down("n1"), down("n2")}}); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestOrdinaryViewersSeeOnlyTheReasonsOfGaps(t *testing.T) {
	t.Parallel()
	want := coverage.New(&ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_UNREACHABLE})
	if got := coverage.ForViewer(false, down("n1"), down("n2")); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestEachReasonHasItsOwnDescription(t *testing.T) {
	t.Parallel()
	seen := map[string]string{}
	for number, name := range ringmodv1.GapReason_name {
		text := coverage.Describe(coverage.New(&ringmodv1.Gap{Reason: ringmodv1.GapReason(number), Detail: "\x1b[2J\n"}))
		if seen[text] != "" || strings.ContainsAny(text, "\x1b\n") {
			t.Errorf("%s: description %q has control characters or is also that of %q", name, text, seen[text])
		}
		seen[text] = name
	}
}
