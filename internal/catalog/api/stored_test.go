package api

import (
	"testing"

	"github.com/ringmod/ringmod/internal/testing/ringtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestGapsHideVersionsOnlyIfTheyCoverAllReplicasOrTheArchive(t *testing.T) {
	t.Parallel()
	view := ringtest.View(t, ringtest.Node("n1", "eu"), ringtest.Node("n2", "eu"), ringtest.Node("n3", "eu"), ringtest.Node("n4", "us"))
	down := func(id string) *ringmodv1.Gap {
		return &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_UNREACHABLE, Member: id}
	}
	old := func(id string) *ringmodv1.Gap {
		return &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_OLD_RELEASE, Member: id}
	}
	for name, test := range map[string]struct {
		gaps []*ringmodv1.Gap
		want bool
	}{
		"none":           {nil, false},
		"one replica":    {[]*ringmodv1.Gap{down("n1"), old("gateway")}, false},
		"lost downloads": {[]*ringmodv1.Gap{{Reason: ringmodv1.GapReason_GAP_REASON_LOST_DOWNLOADS}}, false},
		"one rebuilding": {[]*ringmodv1.Gap{{Reason: ringmodv1.GapReason_GAP_REASON_INDEX, Member: "n1"}}, false},
		"both replicas":  {[]*ringmodv1.Gap{down("n1"), old("n2")}, true},
		"whole region":   {[]*ringmodv1.Gap{down("n4")}, true},
		"unnamed node":   {[]*ringmodv1.Gap{down("")}, true},
		"archive":        {[]*ringmodv1.Gap{{Reason: ringmodv1.GapReason_GAP_REASON_ARCHIVE}}, true},
	} {
		if got := mayHideVersions(view, test.gaps); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
