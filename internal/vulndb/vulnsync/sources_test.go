package vulnsync_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	"github.com/ringmod/ringmod/internal/vulndb/vulnfeed"
	"github.com/ringmod/ringmod/internal/vulndb/vulnsync"
)

type countingFeed struct {
	*vulnfeed.Feed

	c *cluster
}

func (f countingFeed) Fetch(ctx context.Context, previous *vulndb.Snapshot, plan vulnfeed.Plan) (*vulndb.Snapshot, error) {
	f.c.fetches.Add(1)
	return f.Feed.Fetch(ctx, previous, plan)
}

// write adds a record that is some days old to the directory that the first letter of its ID names.
func (c *cluster) write(id string, days int) {
	dir := filepath.Join(c.dir, "osv", id[:1])
	if err := os.MkdirAll(dir, 0o700); err != nil {
		c.t.Fatal(err)
	}
	vulndbtest.Write(c.t, dir, vulndbtest.Record{ID: id, Module: "example.com/m", Modified: c.modified.AddDate(0, 0, -days)})
}

// restart runs an offline node with a list of directories and "default", and notifies the others.
func (c *cluster) restart(nodes map[string]*vulnsync.Updater, id string, list ...string) {
	for i, name := range list {
		if name != "default" {
			list[i] = vulndbtest.FileURL(filepath.Join(c.dir, "osv", name))
		}
	}
	sources, err := vulnfeed.Parse(strings.Join(list, ","))
	if err != nil {
		c.t.Fatal(err)
	}
	if stop := c.stops[id]; stop != nil {
		stop()
	}
	nodes[id] = c.node(id, func(cfg *vulnsync.Config) {
		cfg.Feed = countingFeed{vulnfeed.New(vulnfeed.Config{Sources: sources, Offline: true}), c}
	})
	for _, k := range nodes {
		_ = k.Notice(c.t.Context(), id)
	}
}

func idsOf(s *vulndb.Snapshot) (ids []string) {
	for _, r := range s.Records() {
		ids = append(ids, r.ID)
	}
	return ids
}

// converge checks that all nodes have the same records and number of gaps after a few seconds.
func converge(t *testing.T, nodes map[string]*vulnsync.Updater, gaps int, ids ...string) {
	t.Helper()
	time.Sleep(10 * time.Second)
	for id, k := range nodes {
		if s := use(t, k); !slices.Equal(idsOf(s), ids) || len(s.Gaps()) != gaps {
			t.Fatalf("node %s has %v and gaps %v, want %v and %d gaps", id, idsOf(s), s.Gaps(), ids, gaps)
		}
	}
}

func TestRollingRestartsAddReorderAndRemoveSources(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		c.write("X-1", 1)
		c.write("Y-1", 9)
		nodes := map[string]*vulnsync.Updater{}
		roll := func(during []string, list ...string) {
			t.Helper()
			for _, id := range []string{"b", "a"} {
				c.restart(nodes, id, slices.Clone(list)...)
				converge(t, nodes, 0, during...)
			}
			c.restart(nodes, "c", list...)
		}
		roll([]string{"X-1"}, "X")
		roll([]string{"X-1", "Y-1"}, "X", "Y")
		roll([]string{"X-1", "Y-1"}, "Y", "X")
		converge(t, nodes, 0, "X-1", "Y-1")
		if m := use(t, c.gateway()).Meta(); !strings.HasSuffix(m.Sources[0], "Y") || !m.Modified.Equal(c.modified.AddDate(0, 0, -9)) {
			t.Errorf("after reordering: %+v", m)
		}
		roll([]string{"X-1", "Y-1"}, "Y")
		converge(t, nodes, 0, "Y-1")
		c.write("Y-2", 5)
		time.Sleep(62 * time.Minute)
		converge(t, nodes, 0, "Y-1", "Y-2")
	})
}

func TestUnreadableSourceIsAGapUntilItCanBeRead(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		c.write("X-1", 1)
		nodes := map[string]*vulnsync.Updater{}
		c.restart(nodes, "a", "X")
		c.restart(nodes, "b", "X")
		converge(t, nodes, 0, "X-1")
		if c.restart(nodes, "b", "X", "Y"); len(nodes["b"].Current().Gaps()) != 1 {
			t.Error("the stored snapshot counts as complete")
		}
		converge(t, nodes, 1, "X-1")
		time.Sleep(3 * time.Hour)
		c.write("Y-1", 1)
		time.Sleep(time.Minute)
		converge(t, nodes, 0, "X-1", "Y-1")
		if err := os.RemoveAll(filepath.Join(c.dir, "osv", "Y")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(62 * time.Minute)
		converge(t, nodes, 1, "X-1", "Y-1")
	})
}

func TestIncompleteFirstSnapshotWaitsForANodeThatMayHaveABetterOne(t *testing.T) {
	t.Parallel()
	for _, forgotten := range []bool{false, true} {
		inCluster(t, func(t *testing.T, c *cluster) {
			t.Helper()
			c.write("X-1", 1)
			c.write("Y-1", 1)
			nodes := map[string]*vulnsync.Updater{}
			c.restart(nodes, "a", "X", "Y")
			converge(t, nodes, 0, "X-1", "Y-1")
			c.stops["a"]()
			c.down.Store("a", true)
			if err := os.RemoveAll(filepath.Join(c.dir, "osv", "Y")); err != nil {
				t.Fatal(err)
			}
			c.restart(nodes, "b", "X", "Y")
			g := c.gateway()
			for range 2 {
				if _, err := g.Snapshot(t.Context()); !errors.Is(err, vulndb.ErrUnavailable) || g.Absent() {
					t.Fatalf("got %v, and Absent is %v; want an unknown state", err, g.Absent())
				}
				time.Sleep(10 * time.Minute)
			}
			if forgotten {
				c.mu.Lock()
				delete(c.conns, "a")
				c.mu.Unlock()
				delete(nodes, "a")
				converge(t, nodes, 1, "X-1")
				return
			}
			c.down.Delete("a")
			c.restart(nodes, "a", "X", "Y")
			converge(t, nodes, 1, "X-1", "Y-1") // the restarted node finds the directory missing
		})
	}
}

func TestGatewayReportsANewSourceOfNodesThatHaveLostTheirSnapshot(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		c.write("X-1", 1)
		nodes, g := map[string]*vulnsync.Updater{}, c.gateway()
		c.restart(nodes, "a", "X")
		use(t, g)
		c.stops["a"]()
		if err := errors.Join(os.Remove(filepath.Join(c.dir, "a")), os.RemoveAll(filepath.Join(c.dir, "osv"))); err != nil {
			t.Fatal(err)
		}
		c.restart(nodes, "a", "X", "Y")
		time.Sleep(time.Minute)
		if s := use(t, g); len(s.Gaps()) != 1 || !slices.Equal(idsOf(s), []string{"X-1"}) {
			t.Errorf("got %v and gaps %v, want the old record and one gap", idsOf(s), s.Gaps())
		}
		c.write("X-1", 1)
		c.write("Y-1", 1)
		time.Sleep(5 * time.Minute)
		if s := use(t, g); len(s.Gaps()) != 0 || len(idsOf(s)) != 2 {
			t.Errorf("got %v and gaps %v, want both records and no gap", idsOf(s), s.Gaps())
		}
	})
}

func TestNodesWithDifferentListsKeepAllSourcesCurrent(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		c.write("X-1", 5)
		c.write("Y-1", 5)
		c.write("Z-1", 5)
		nodes := map[string]*vulnsync.Updater{}
		c.restart(nodes, "a", "X", "Y")
		c.restart(nodes, "b", "Y", "X")
		c.restart(nodes, "c", "Z")
		use(t, nodes["a"])
		converge(t, nodes, 0, "X-1", "Y-1", "Z-1")
		c.fetches.Store(0)
		c.write("Z-2", 1)
		sources := nodes["a"].Current().Meta().Sources
		for range 3*60 + 30 {
			time.Sleep(time.Minute)
			if s := nodes["b"].Current(); len(s.Gaps()) > 0 || !slices.Equal(s.Meta().Sources, sources) {
				t.Fatalf("got %v with gaps %v, want %v", s.Meta().Sources, s.Gaps(), sources)
			}
		}
		converge(t, nodes, 0, "X-1", "Y-1", "Z-1", "Z-2")
		want(t, "fetches", &c.fetches, 6) // by a and c, hourly

		c.stops["c"]()
		delete(nodes, "c")
		time.Sleep(2 * time.Hour)
		converge(t, nodes, 0, "X-1", "Y-1", "Z-1", "Z-2")
		time.Sleep(25 * time.Hour)
		converge(t, nodes, 1, "X-1", "Y-1", "Z-1", "Z-2")
	})
}

func TestImportKeepsLocalDirectoriesUntilTheyAreRemoved(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		c.write("X-1", 1)
		nodes := map[string]*vulnsync.Updater{}
		c.restart(nodes, "a", "default")
		c.restart(nodes, "b", "default", "X")
		upload := func(days int, stored bool) {
			t.Helper()
			conn, _ := c.Conn("a")
			if resp, err := vulnsync.Upload(t.Context(), conn, c.snapshot(c.modified.AddDate(0, 0, -days))); err != nil || resp.GetStored() != stored {
				t.Fatalf("got %v, %v, want stored %v", resp, err, stored)
			}
		}
		upload(9, true)
		converge(t, nodes, 0, "GO-2000-0001", "X-1")
		upload(9, false)
		if upload(8, true); !slices.Contains(idsOf(nodes["a"].Current()), "X-1") {
			t.Error("the import dropped the local records")
		}
		converge(t, nodes, 0, "GO-2000-0001", "X-1")
		c.restart(nodes, "b", "default")
		converge(t, nodes, 0, "GO-2000-0001")
	})
}

func TestFilesAreReadAgainAfterARestartAndWhileARecordIsMalformed(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		c.write("X-1", 1)
		nodes := map[string]*vulnsync.Updater{}
		c.restart(nodes, "a", "X")
		c.restart(nodes, "b", "X")
		converge(t, nodes, 0, "X-1")
		c.write("X-2", 1)
		if err := os.WriteFile(filepath.Join(c.dir, "osv", "X", "X-3.json"), []byte("{"), 0o600); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		c.restart(nodes, "b", "X")
		converge(t, nodes, 1, "X-1", "X-2")
		time.Sleep(10 * time.Minute)
		c.write("X-3", 1)
		time.Sleep(time.Minute)
		converge(t, nodes, 0, "X-1", "X-2", "X-3")
		before := c.fetches.Load()
		if time.Sleep(10 * time.Minute); c.fetches.Load() != before {
			t.Error("the nodes keep reading a healthy source")
		}
	})
}

func TestMembersKeepTheRecordsOfASourceThatANewerSnapshotLacks(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		c.write("X-1", 1)
		c.write("Y-1", 1)
		nodes, g := map[string]*vulnsync.Updater{}, c.gateway()
		c.restart(nodes, "a", "X", "Y")
		use(t, g)
		check := func(m interface{ Current() *vulndb.Snapshot }, gaps int, ids ...string) {
			t.Helper()
			time.Sleep(2 * time.Minute)
			if s := m.Current(); !slices.Equal(idsOf(s), ids) || len(s.Gaps()) != gaps {
				t.Fatalf("got %v and gaps %v, want %v and %d gaps", idsOf(s), s.Gaps(), ids, gaps)
			}
		}
		c.stops["a"]()
		c.mu.Lock()
		delete(c.conns, "a")
		c.mu.Unlock()
		if err := os.RemoveAll(filepath.Join(c.dir, "osv", "Y")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		c.restart(nodes, "b", "X", "Y")
		check(g, 1, "X-1", "Y-1")
		before := c.transfers.Load()
		if check(nodes["b"], 1, "X-1"); c.transfers.Load() != before {
			t.Error("the gateway keeps copying the same snapshot")
		}
		c.restart(nodes, "a", "X", "Y")
		check(nodes["b"], 1, "X-1", "Y-1")
		c.write("Y-2", 1)
		check(g, 0, "X-1", "Y-2")
	})
}
