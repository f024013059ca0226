package work

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

//nolint:paralleltest // all Pacers of the process share the time
func TestPacedPassesTogetherWorkForAboutHalfOfTheTime(t *testing.T) {
	for _, passes := range []int{1, 2, 6} {
		synctest.Test(t, func(t *testing.T) {
			const steps, step = 1000, time.Millisecond
			start := time.Now()
			var running sync.WaitGroup
			for range passes {
				running.Go(func() {
					var p Pacer
					for range steps {
						time.Sleep(step)
						_ = p.Pause(t.Context())
					}
				})
			}
			running.Wait()
			if share := float64(passes) * float64(steps*step) / float64(time.Since(start)); share < 0.4 || share > 0.7 {
				t.Errorf("%d passes worked for %.2f of the time", passes, share)
			}
		})
	}
}
