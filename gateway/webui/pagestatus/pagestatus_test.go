package pagestatus

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/gateway/webui/clusterpage"
	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/health/healthtest"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
)

func TestPageViewsShareOneStatusRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var c recentStatus
		var calls atomic.Int32
		fetch := func(context.Context) clusterpage.Status {
			calls.Add(1)
			time.Sleep(refreshWait / 2)
			return clusterpage.Status{Time: time.Now()}
		}
		for round := range int32(3) {
			var views sync.WaitGroup
			for range 20 {
				views.Go(func() {
					if s, ok := c.get(t.Context(), fetch); !ok || time.Since(s.Time) != 0 {
						t.Errorf("got %v, %v, want a new status", s, ok)
					}
				})
			}
			views.Wait()
			c.get(t.Context(), fetch)
			if got := calls.Load(); got != round+1 {
				t.Fatalf("%d requests, want %d", got, round+1)
			}
			time.Sleep(statusTTL)
		}
	})
}

func TestPageViewsWaitOnlyBrieflyForAHungStatusRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var c recentStatus
		c.Set(clusterpage.Status{Time: time.Now()})
		time.Sleep(statusTTL)
		hung := func(context.Context) clusterpage.Status {
			<-t.Context().Done()
			return clusterpage.Status{}
		}
		start := time.Now()
		if _, ok := c.get(t.Context(), hung); !ok || time.Since(start) != refreshWait {
			t.Errorf("got %v after %v, want the previous status after %v", ok, time.Since(start), refreshWait)
		}
		time.Sleep(statusMaxAge)
		start = time.Now()
		if _, ok := c.get(t.Context(), hung); ok || time.Since(start) != firstWait {
			t.Errorf("got %v after %v, want no status after %v", ok, time.Since(start), firstWait)
		}
	})
}

func TestOutageOfAllNodesIsReportedAsASingleProblem(t *testing.T) {
	t.Parallel()
	r := healthtest.Healthy()
	markNodesDown(r, ringtest.View(t, ringtest.Node("eu-1", "eu"), ringtest.Node("us-1", "us")))
	if reasons := health.Judge(r, healthtest.Now).GetReasons(); len(reasons) != 1 || reasons[0].GetCode() != "no-nodes" {
		t.Errorf("got %v, want only no-nodes", reasons)
	}
}
