package daemon

import (
	"math"
	"testing"

	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/ring"
)

func TestScaleGivesEachRegionTheWholeDefaultLimit(t *testing.T) {
	t.Parallel()
	heavy := ringtest.Node("eu-2", "eu")
	heavy.Weight = 3
	view := ringtest.View(t, ringtest.Node("eu-1", "eu"), heavy, ringtest.Node("us-1", "us"), ringtest.Node("lab-1", "lab").WithFetch(ring.FetchRemote))
	for id, want := range map[string]float64{"eu-1": 0.25, "eu-2": 0.75, "us-1": 1, "unknown": 1} {
		if got := regionScale(view, id) * hostlimit.Share(view, id); math.Abs(got-want) > 1e-9 {
			t.Errorf("%s has %g of the limit, want %g", id, got, want)
		}
	}
}
