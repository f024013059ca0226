package vulnsync_test

import (
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/catalog/vulnsync"
)

func TestDatabaseIsAbsentOnlyIfTheNodesSaySo(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		g := c.gateway()
		check := func(when string, want bool) {
			t.Helper()
			time.Sleep(2 * time.Minute)
			if _, _ = g.Snapshot(t.Context()); g.Absent() != want {
				t.Errorf("%s: Absent is %v", when, !want)
			}
		}
		check("without nodes", false)
		c.node("a")
		c.stops["a"]()
		c.node("b", c.failing)
		check("with a node that does not respond", false)
		c.node("a", c.failing)
		check("with failing sources", true)
		c.node("c")
		check("with a working source", false)
	})
}

func TestJoiningNodeDoesNotCallTheDatabaseAbsent(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		k := c.node("a", offline, func(cfg *vulnsync.Config) { cfg.Seeded = true })
		for _, want := range []bool{false, true} {
			if _, err := k.Snapshot(t.Context()); err == nil || k.Absent() != want {
				t.Errorf("Absent is %v, want %v; the error is %v", k.Absent(), want, err)
			}
			time.Sleep(20 * time.Second)
		}
	})
}
