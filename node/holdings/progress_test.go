package holdings

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/antientropy"
)

func TestMissIsCertainOnlyAfterCatchingUpWithTheWholeRegion(t *testing.T) {
	t.Parallel()
	type second struct {
		name                            string
		down, unusable, unknown, behind bool
		partitions                      int
		certain                         bool
	}
	seconds := []second{
		{name: "start with a node down", down: true},
		{name: "it comes up"},
		{name: "progress unknown", unknown: true},
		{name: "node unusable", unusable: true},
		{name: "caught up", certain: true},
		{name: "a node fails", down: true, partitions: 1, certain: true},
		{name: "it returns"},
		{name: "caught up again", certain: true},
		{name: "partitions differ", partitions: 1},
		{name: "they agree", certain: true},
		{name: "replication is behind", behind: true},
	}
	synctest.Test(t, func(t *testing.T) {
		others, start := peers{healthy, {far: true, down: true}}, time.Now()
		now := func() second { return seconds[time.Since(start)/time.Second-1] }
		isUp := func(id string) bool { return id == "a" && !now().down }
		progress := func() (antientropy.Progress, bool) {
			others[0].down = now().unusable
			return antientropy.Progress{Partitions: now().partitions}, !now().unknown
		}
		c := others.cluster(t, "v1.1.0")
		go func() { _ = c.WatchProgress(t.Context(), isUp, progress, func() bool { return now().behind }) }()
		for _, s := range seconds {
			time.Sleep(time.Second)
			synctest.Wait()
			if got := !c.IsMissUncertain(zipFile); got != s.certain {
				t.Errorf("%s: got certain = %t", s.name, got)
			}
			if !c.IsMissUncertain(target.MustParse("corp.test/m/@v/v1.1.0.zip")) {
				t.Errorf("%s: the miss of an indexed version is certain", s.name)
			}
		}
	})
}

func TestMissIsUncertainAgainAfterThePlacementChangesOrTheProcessWasFrozen(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		pause  time.Duration
		others peers
		want   bool
	}{
		"short pause": {5 * time.Second, nil, true},
		"frozen":      {11 * time.Second, nil, false},
		"new node":    {0, peers{stopped}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			c := peers{}.cluster(t)
			progress := func() (antientropy.Progress, bool) {
				if c.IsCaughtUp() {
					time.Sleep(tt.pause)
					cancel()
				}
				return antientropy.Progress{}, true
			}
			err := c.WatchProgress(ctx, nil, progress, func() bool { return false })
			c.Peers = tt.others.cluster(t).Peers
			if got := c.IsCaughtUp(); got != tt.want || err != nil {
				t.Errorf("%s: got %t, %v", name, got, err)
			}
		})
	}
}
