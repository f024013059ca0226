package admin

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestEstimateFollowsTheRecentRateAndEndsWithTheProgress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var moved atomic.Uint32
		r := &Estimator{
			Inner:   func() *ringmodv1.MemberReport { return &ringmodv1.MemberReport{MovedPerMille: new(moved.Load())} },
			Moved:   func() (int, bool) { return int(moved.Load()), true },
			Changed: func() <-chan struct{} { return nil },
		}
		go func() { _ = r.Run(t.Context()) }()
		time.Sleep(sampleInterval / 2)
		for _, phase := range []struct {
			perSecond, seconds uint32
			want               time.Duration
		}{{0, 60, 0}, {4, 50, 200 * time.Second}, {1, 200, 600 * time.Second}, {0, 10, 600 * time.Second}, {0, 30, 0}} {
			for range phase.seconds {
				moved.Add(phase.perSecond)
				time.Sleep(time.Second)
			}
			if got := r.Report().GetTimeLeft().AsDuration(); got != phase.want {
				t.Errorf("after %+v: %v left", phase, got)
			}
		}
	})
}
