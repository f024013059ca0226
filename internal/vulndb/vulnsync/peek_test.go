package vulnsync_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulnsync"
)

func TestPeekCopiesTheDatabaseButNeverLoadsIt(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		a, g := c.node("a"), c.gateway()
		check := func(want error, peeks ...func(context.Context) (*vulndb.Snapshot, error)) {
			t.Helper()
			for i, peek := range peeks {
				if s, err := peek(t.Context()); !errors.Is(err, want) || (s == nil) == (want == nil) {
					t.Errorf("member %d: got snapshot %v and error %v, want error %v", i, s != nil, err, want)
				}
			}
		}
		check(vulndb.ErrNotLoaded, a.Peek, g.Peek)
		time.Sleep(2 * time.Hour)
		if n := c.fetches.Load(); n != 0 {
			t.Fatalf("Peek caused %d fetches", n)
		}
		if _, err := a.Snapshot(t.Context()); err != nil {
			t.Fatal(err)
		}
		check(nil, a.Peek, g.Peek, c.node("b").Peek)
		if n := c.fetches.Load(); n != 1 {
			t.Errorf("got %d fetches, want 1", n)
		}
	})
}

func TestPeekExplainsAMissingDatabase(t *testing.T) {
	t.Parallel()
	for want, change := range map[error]func(*vulnsync.Config){
		vulndb.ErrUnavailable: offline,
		vulndb.ErrDisabled:    func(cfg *vulnsync.Config) { cfg.Disabled = true },
	} {
		inCluster(t, func(t *testing.T, c *cluster) {
			t.Helper()
			_, onNode := c.node("a", change).Peek(t.Context())
			_, onGateway := c.gateway().Peek(t.Context())
			if !errors.Is(onNode, want) || !errors.Is(onGateway, want) {
				t.Errorf("got %v on the node and %v on the gateway, want %v", onNode, onGateway, want)
			}
		})
	}
}
