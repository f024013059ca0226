package peer_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/jobs"
	"github.com/ringmod/ringmod/ring"
)

func TestZipCrossesRegionsOnlyAfterAStallAndThenOnce(t *testing.T) {
	t.Parallel()
	const (
		zip         = "example.com/m0/@v/v1.0.0.zip"
		size        = 768 << 10
		maxOverhead = 16 << 10
	)
	for pause, want := range map[time.Duration]int64{200 * time.Millisecond: 0, time.Minute: 1} {
		t.Run(pause.String(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				files := filesOf(t, 1, size)
				w, metrics := newWorld(t, files), jobs.NewMetrics(nil)
				view := ringtest.View(t, member("a-1", ring.Active).WithFetch(ring.FetchNearest), member("b-1", ring.Active).WithFetch(ring.FetchNearest))
				w.start("a-1", view, func(cfg *node.Config) {
					cfg.Source, cfg.Metrics = &origin{files: files, pause: pause, fetched: map[string]int{}}, metrics
				})
				w.start("b-1", view, nil)
				w.checkFetch(w.connect("b-gw", view), "b-1", zip)

				w.checkFetch(w.connect("a-gw", view), "a-1", zip)
				synctest.Wait()
				if crossed := w.crossed.Load(); crossed < want*size || crossed > want*size+maxOverhead {
					t.Errorf("%d bytes crossed regions, want %d zips of %d", crossed, want, size)
				}
				if got := testutil.ToFloat64(metrics.Takeovers); got != float64(want) {
					t.Errorf("%v failovers were counted, want %d", got, want)
				}
			})
		})
	}
}
