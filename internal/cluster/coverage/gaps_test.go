package coverage_test

import (
	"testing"

	"github.com/ringmod/ringmod/internal/cluster/coverage"
)

func TestReportedGapMakesTheResultPartialEvenWithoutItsDetails(t *testing.T) {
	t.Parallel()
	var gaps coverage.Gaps
	gaps.Add(down("n1"))
	gaps.Add(nil)
	got := coverage.ForViewer(true, gaps.Coverage().GetGaps()...)
	coverage.DropDetails(got)
	coverage.DropDetails(nil)
	if !got.GetPartial() || len(got.GetGaps()) != 1 {
		t.Fatalf("got %v, want one gap", got)
	}
	if gap := got.GetGaps()[0]; gap.GetMember() != "n1" || gap.GetDetail() != "" {
		t.Errorf("got %v, want n1 without a detail", gap)
	}
}
