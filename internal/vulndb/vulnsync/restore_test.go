package vulnsync_test

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/vulndb/vulnsync"
)

func (c *cluster) gatewayFile() string { return filepath.Join(c.dir, "cache", "gateway") }

// runGateway starts a gateway with a file, and stops it after its first request. It returns the
// modification time of the database that the request got, or the zero time.
func (c *cluster) runGateway(needed bool) time.Time {
	f := vulnsync.NewFollower(c.seenFrom(""))
	f.Persist(c.gatewayFile(), func() bool { return needed })
	ctx, cancel := context.WithCancel(c.t.Context())
	go func() { _ = f.Run(ctx) }()
	s, _ := f.Snapshot(ctx)
	synctest.Wait()
	cancel()
	synctest.Wait()
	return s.Meta().Modified
}

func TestRestartedGatewayUsesItsStoredCopyUnlessANodeHasANewerOne(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		check := func(when string) {
			t.Helper()
			if got := c.runGateway(true); !got.Equal(c.modified) {
				t.Errorf("%s: got the database of %v, want %v", when, got, c.modified)
			}
		}
		c.node("a")
		check("at first")
		c.mu.Lock()
		c.modified = c.modified.Add(time.Hour)
		c.mu.Unlock()
		time.Sleep(2 * time.Hour)
		check("after a refresh")
		c.stops["a"]()
		check("without nodes")
		if err := os.Remove(filepath.Join(c.dir, "a")); err != nil {
			t.Fatal(err)
		}
		c.node("a", c.failing)
		check("after the node has lost its disk")
	})
}

func TestGatewayReplacesADamagedCopyAndRemovesOneThatItDoesNotNeed(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		c.node("a")
		c.runGateway(true)
		if err := os.WriteFile(c.gatewayFile(), []byte("damaged"), 0o600); err != nil {
			t.Fatal(err)
		}
		c.runGateway(true)
		c.stops["a"]()
		if c.runGateway(true).IsZero() {
			t.Error("the damaged copy was not replaced")
		}
		for name, change := range map[string]func(*vulnsync.Config){"no rule": offline, "--vulndb off": func(cfg *vulnsync.Config) { cfg.Disabled = true }} {
			c.node("a")
			c.runGateway(true)
			c.stops["a"]()
			c.node("a", change)
			c.runGateway(name != "no rule")
			c.stops["a"]()
			if _, err := os.Stat(c.gatewayFile()); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("%s: the file remains: %v", name, err)
			}
		}
	})
}
