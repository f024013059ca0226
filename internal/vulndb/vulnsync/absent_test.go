package vulnsync_test

import (
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulnsync"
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

func TestNodeThatIsDownMayHaveTheDatabase(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		use(t, c.node("a"))
		c.stops["a"]()
		c.down.Store("a", true)
		for _, change := range []func(*vulnsync.Config){c.failing, func(cfg *vulnsync.Config) { cfg.Disabled = true }} {
			k, g := c.node("b", change), c.gateway()
			_, _ = g.Snapshot(t.Context())
			time.Sleep(time.Minute)
			if _, err := g.Snapshot(t.Context()); !errors.Is(err, vulndb.ErrUnavailable) || g.Absent() || k.Absent() != k.Disabled() {
				t.Errorf("got %v; Absent is %v on the gateway and %v on the node", err, g.Absent(), k.Absent())
			}
			c.stops["b"]()
		}
	})
}

func TestGatewayDoesNotRelyOnANodeThatCannotFindItsCluster(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		c.node("a", c.failing, func(cfg *vulnsync.Config) { cfg.JoinError = func() error { return os.ErrDeadlineExceeded } })
		g := c.gateway()
		time.Sleep(time.Minute)
		if _, err := g.Snapshot(t.Context()); err == nil || g.Absent() {
			t.Errorf("got %v, and Absent is %v", err, g.Absent())
		}
	})
}

func TestFrozenNodeDoesNotDelayACopy(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		c.node("a")
		use(t, c.node("b"))
		c.frozen.Store("a", true)
		start := time.Now()
		use(t, c.gateway())
		use(t, c.node("c", offline))
		if waited := time.Since(start); waited > 0 {
			t.Errorf("waited %v", waited)
		}
	})
}

func TestGatewayLoadsTheDatabaseWhenItFindsANode(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		g := c.gateway()
		if _, err := g.Snapshot(t.Context()); err == nil {
			t.Fatal("got a snapshot without nodes")
		}
		use(t, c.node("a"))
		if err := g.Notice(t.Context(), "a"); err != nil {
			t.Fatal(err)
		}
		if synctest.Wait(); g.Current() == nil {
			t.Error("the gateway has no snapshot")
		}
	})
}

func TestUnusedGatewayLearnsWhetherTheDatabaseIsOff(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		g := c.gateway()
		for _, off := range []bool{true, false} {
			c.node("a", func(cfg *vulnsync.Config) { cfg.Disabled = off })
			if err := g.Notice(t.Context(), "a"); err != nil || g.Disabled() != off {
				t.Errorf("got %v and Disabled %v, want %v", err, g.Disabled(), off)
			}
			time.Sleep(time.Minute)
			c.stops["a"]()
		}
		want(t, "fetches", &c.fetches, 0)
	})
}
