package impact

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/store/table/tabletest"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestEachFindingIsReportedOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := vulnCluster(t)
		check := func(step, monitor string, findings int, recent, logged int64) {
			t.Helper()
			for _, id := range []string{"n1", "n2", "n3"} {
				n := c.nodes[id]
				if n.down {
					continue
				}
				if err := n.check(t.Context(), c.Current()); err != nil {
					t.Fatalf("%s: %v", step, err)
				}
				if got := n.monitor.findings.Load(); (got != nil) != (id == monitor) || got != nil && *got != findings {
					t.Errorf("%s: %s exports the wrong findings, want %d from %s only", step, id, findings, monitor)
				}
				if got := n.monitor.recent.Load(); got != recent {
					t.Errorf("%s: %s has %d new findings, want %d", step, id, got, recent)
				}
			}
			if got := c.log.findings.Swap(0); got != logged {
				t.Errorf("%s: logged %d findings, want %d", step, got, logged)
			}
		}
		check("first check", "n1", 5, 5, 5)
		time.Sleep(newFor + time.Hour)
		for id := range c.nodes {
			c.start(id, true)
		}
		check("restart", "n1", 5, 0, 0)

		all := c.inUse
		c.inUse, c.gaps = nil, []*ringmodv1.Gap{{Reason: ringmodv1.GapReason_GAP_REASON_UNREACHABLE}}
		check("partial result", "n1", 5, 0, 0)
		c.inUse, c.gaps = all, nil
		c.nodes["n1"].down = true
		check("failover", "n2", 5, 0, 0)
		c.inUse = append(c.inUse, "example.com/a@v1.10.1")
		check("new use", "n2", 6, 1, 1)

		c.nodes["n1"].tables.(*tabletest.DB).Clear()
		c.start("n1", true)
		c.nodes["n2"].down, c.nodes["n3"].down = true, true
		if err := c.nodes["n1"].check(t.Context(), c.Current()); !errors.Is(err, errNoQuorum) {
			t.Errorf("isolated node: got %v", err)
		}
		c.nodes["n2"].down, c.nodes["n3"].down = false, false
		check("lost disk", "n1", 6, 1, 0)
		for range 4 {
			time.Sleep(historyRetention / 3)
			check("lasting findings", "n1", 6, 0, 0)
		}
	})
}

func TestMonitorFollowsTheDatabaseWithoutFetchingIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.inUse = []string{"example.com/a@v1.0.0"}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { _ = c.nodes["n1"].Run(ctx) }()
		time.Sleep(time.Hour)
		var records []vulndbtest.Record
		for _, id := range []string{"GO-1", "GO-2"} {
			records = append(records, vulndbtest.Record{ID: id, Module: "example.com/a"})
			c.db.Store(vulndbtest.Snapshot(t, time.Now(), records...))
			time.Sleep(2 * pollInterval)
			if got := c.log.findings.Swap(0); got != 1 {
				t.Errorf("logged %d findings after adding %s", got, id)
			}
		}
		if c.fetches.Load() != 0 {
			t.Error("the monitor requested the database")
		}
	})
}

func TestFindingIsNotNewWhenItsRecordGetsAnAlias(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.inUse = []string{"example.com/a@v1.0.0"}
	records := []vulndbtest.Record{{ID: "GHSA-1", Module: "example.com/a"}, {ID: "GO-1", Module: "example.com/a", Aliases: []string{"GHSA-1"}}}
	for n := range records {
		if err := c.nodes["n1"].check(t.Context(), vulndbtest.Snapshot(t, time.Now(), records[:n+1]...)); err != nil {
			t.Fatal(err)
		}
	}
	if got := c.log.findings.Load(); got != 1 {
		t.Errorf("logged %d findings", got)
	}
}
