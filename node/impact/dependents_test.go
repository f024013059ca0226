package impact

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// countingDisk counts the entries that walks visit.
type countingDisk struct {
	*store.Disk

	rows atomic.Int64
}

func (d *countingDisk) Walk(ctx context.Context, prefix string, visit func(store.Entry) bool) error {
	return d.Disk.Walk(ctx, prefix, func(e store.Entry) bool {
		d.rows.Add(1)
		return visit(e)
	})
}

// newDiskCluster returns a cluster whose stores have a log of changes. Without one, a query walks the store.
func newDiskCluster(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t)
	for id, n := range c.nodes {
		disk, err := store.OpenDisk(store.DiskConfig{Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { disk.Close() })
		n.objects, n.tables = &countingDisk{Disk: disk}, disk.Tables()
		c.start(id, true)
	}
	return c
}

func (c *cluster) updateDependents(ids ...string) {
	c.t.Helper()
	for _, id := range ids {
		if err := c.nodes[id].updateDependents(c.t.Context()); err != nil {
			c.t.Fatal(err)
		}
	}
}

func TestUsesAnswersFromTheTableAsFromAWalk(t *testing.T) {
	t.Parallel()
	indexed, walked := newDiskCluster(t), newCluster(t)
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(all ...string) string { return all[random.IntN(len(all))] }
	answers := 0
	for step := range 300 {
		id, lib := pick("n1", "n2", "n3"), pick("example.com/a", "example.com/b", "example.com/c")
		name := pick("corp.example/app", "corp.example/Other", "example.com/published", "later.example/m") + pick("@v1.0.0", "@v1.1.0", "@v1.2.0")
		action, patterns := random.IntN(10), pick("", "later.example")
		for _, c := range []*cluster{indexed, walked} {
			switch n := c.nodes[id]; action {
			case 0, 1, 2:
				c.mod(name, "require "+lib+" v1.0.0", id)
			case 3:
				put(t, n.objects, name, target.Info, `{"Origin":{"VCS":"ringmod"}}`)
			case 4, 5:
				if err := n.objects.Remove(strings.NewReplacer("@", "/@v/", "O", "!o").Replace(name) + ".mod"); err != nil {
					t.Fatal(err)
				}
			case 6:
				n.cfg.Private.Learn(patterns)
			}
		}
		if action > 6 {
			indexed.updateDependents(id)
		}
		for _, all := range []bool{false, true} {
			got := indexed.uses(&ringmodv1.UsesRequest{Module: lib, AllVersions: all, PageSize: 3})
			if want := walked.uses(&ringmodv1.UsesRequest{Module: lib, AllVersions: all}); !slices.Equal(got, want) {
				t.Fatalf("step %d, all versions: %v: got %q, want %q", step, all, got, want)
			}
			answers += len(got)
		}
	}
	if answers < 300 {
		t.Errorf("only %d dependents were compared", answers)
	}
}

// corruptRow hides one row of the table of dependents, as the store does with a corrupt one.
type corruptRow struct {
	table.DB

	key    string
	damage table.Damage
}

func (c *corruptRow) Damage(name string) table.Damage {
	if name != dependentsTable {
		return 0
	}
	return c.damage
}

func (c *corruptRow) Scan(name, from string, limit int) ([]table.Row, string, error) {
	rows, next, err := c.DB.Scan(name, from, limit)
	intact := slices.DeleteFunc(rows, func(r table.Row) bool { return r.Key == c.key })
	if len(intact) < len(rows) {
		c.damage = 1
	}
	return intact, next, err
}

func TestCorruptRowDoesNotHideADependent(t *testing.T) {
	t.Parallel()
	for _, following := range []int{0, 1, 2 * dependentsPerRead} {
		c := newDiskCluster(t)
		lines := []string{"require example.com/lib v1.0.0"}
		for i := range following {
			lines = append(lines, fmt.Sprintf("require example.com/z%d v1.0.0", i))
		}
		c.mod("corp.example/app@v1.0.0", strings.Join(lines, "\n"), "n1")
		c.updateDependents("n1", "n2", "n3")
		c.nodes["n1"].cfg.Tables = &corruptRow{DB: c.nodes["n1"].tables, key: "example.com/lib\x00corp.example/app/@v/"}
		expect(t, c.uses(&ringmodv1.UsesRequest{Module: "example.com/lib"}), "corp.example/app@v1.0.0")
	}
}

func TestUsesAndItsTableReadOnlyTheModulesConcerned(t *testing.T) {
	t.Parallel()
	c := newDiskCluster(t)
	for i := range 50 {
		c.mod(fmt.Sprintf("corp.example/m%d@v1.0.0", i), "require example.com/other v1.0.0", "n1")
		c.mod(fmt.Sprintf("example.com/m%d@v1.0.0", i), "require example.com/lib v1.0.0", "n1")
	}
	c.updateDependents("n1", "n2", "n3")
	rows := &c.nodes["n1"].objects.(*countingDisk).rows
	rows.Store(0)
	c.mod("corp.example/app@v1.0.0", "require example.com/lib v1.0.0", "n1")
	c.updateDependents("n1")
	expect(t, c.uses(&ringmodv1.UsesRequest{Module: "example.com/lib"}), "corp.example/app@v1.0.0")
	if n := rows.Load(); n > 3 {
		t.Errorf("one update and two scans read %d entries", n)
	}
}

func TestPagesOfUsesSkipLongRunsOfOutdatedDependents(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	for i := range 40 {
		c.mod(fmt.Sprintf("corp.example/m%02d@v1.0.0", i), "require example.com/a v1.0.0", fmt.Sprint("n", 1+i%2))
		if i%13 != 0 {
			c.mod(fmt.Sprintf("corp.example/m%02d@v1.1.0", i), "", "n3")
		}
	}
	want := c.uses(&ringmodv1.UsesRequest{Module: "example.com/a"})
	if expect(t, c.uses(&ringmodv1.UsesRequest{Module: "example.com/a", PageSize: 1}), want...); len(want) != 4 {
		t.Errorf("got %q, want four dependents", want)
	}
}

// tablesWithStats pretends to belong to another store.
type tablesWithStats struct {
	table.DB

	stats table.Stats
}

func (t tablesWithStats) Stats() table.Stats { return t.stats }

func TestUsesIsPartialWhileANodeBuildsItsIndexOrALargeTable(t *testing.T) {
	t.Parallel()
	for _, stats := range []table.Stats{{Rebuilding: true}, {Objects: maxWalked + 1}} {
		c := newDiskCluster(t)
		c.nodes["n2"].cfg.Tables = tablesWithStats{c.nodes["n2"].tables, stats}
		for _, wantGap := range []bool{true, stats.Rebuilding} {
			resp, err := c.nodes["n1"].Uses(t.Context(), &ringmodv1.UsesRequest{Module: "example.com/a"})
			gaps := resp.GetCoverage().GetGaps()
			if got := len(gaps) == 1 && gaps[0].GetReason() == ringmodv1.GapReason_GAP_REASON_INDEX; err != nil || got != wantGap {
				t.Errorf("%+v: got the gaps %v, %v", stats, gaps, err)
			}
			c.updateDependents("n2")
		}
	}
}
