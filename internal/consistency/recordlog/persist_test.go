package recordlog

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/content"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/tabletest"
)

const manySightings = 10 * checkpointLines

// numbered returns sightings whose version and time follow from their numbers in [from, to).
func numbered(from, to int) (e evidence) {
	for i := from; i < to; i++ {
		m := module.Version{Path: privatePath, Version: fmt.Sprintf("v1.%d.0", i)}
		e.sightings = append(e.sightings, Sighting{content.ZipKey(m), h1Of(m.Version), InstantOf(earliestTime) + Instant(i+1)})
	}
	return e
}

func (c *cluster) importSightings(n *testNode, e evidence) {
	c.t.Helper()
	for part := range slices.Chunk(e.sightings, MaxVersions) {
		if err := n.Import(c.t.Context(), (&evidence{sightings: part}).proto()); err != nil {
			c.t.Fatal(err)
		}
	}
	c.pass(2 * compareInterval)
}

// wantSightings checks that a node and its file have exactly the first count sightings, and few in memory.
func (c *cluster) wantSightings(n *testNode, count int) {
	c.t.Helper()
	want := numbered(0, count).sightings
	var wantTotal tally
	wantTotal.replace(nil, want)
	rows, err := n.sightings.get(sliceutil.Map(want, func(s Sighting) content.Key { return s.Key }))
	if total, _, _ := n.sightings.state(); err != nil || total != wantTotal || !slices.Equal(slices.Concat(rows...), want) {
		c.t.Errorf("found %d and counted %d of %d sightings, or a wrong digest: %v", len(slices.Concat(rows...)), total.count, count, err)
	}
	data, err := os.ReadFile(n.file.name)
	e, _, corrupt := decode(data)
	slices.SortFunc(e.sightings, func(a, b Sighting) int { return cmp.Compare(a.Time, b.Time) })
	if err != nil || corrupt > 0 || !slices.Equal(slices.Compact(e.sightings), want) {
		c.t.Errorf("the file has %d of %d sightings and %d corrupt lines: %v", e.len(), count, corrupt, err)
	}
	if rows := len(n.sightings.inMemory()); rows > checkpointLines {
		c.t.Errorf("%d sightings are in memory", rows)
	}
}

func TestSingleNodeKeepsAllSightingsIfItsFileOrItsTableSurvives(t *testing.T) {
	t.Parallel()
	const more = 10
	added := encode(numbered(manySightings, manySightings+more), false)
	for name, change := range map[string]func(file string, db *tabletest.DB) error{
		"older release appends": func(file string, _ *tabletest.DB) error { return appendToFile(file, added) },
		"torn write": func(file string, _ *tabletest.DB) error {
			return appendToFile(file, append(slices.Clip(added), "zip"...))
		},
		"lost index": func(file string, db *tabletest.DB) error { db.Clear(); return appendToFile(file, added) },
		"corrupt tally": func(file string, db *tabletest.DB) error {
			return errors.Join(db.Apply(table.Delete(sightingsTable, tallyKey)), appendToFile(file, added))
		},
		"older release drops the oldest": func(file string, _ *tabletest.DB) error {
			return os.WriteFile(file, encode(numbered(more, manySightings+more), false), 0o600)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inCluster(t, func(t *testing.T, c *cluster) {
				t.Helper()
				a := c.start("a")
				c.importSightings(a, numbered(0, manySightings))
				a.stop()
				if err := change(a.file.name, c.tables["a"]); err != nil {
					t.Fatal(err)
				}
				a = c.start("a")
				c.pass(time.Minute)
				c.wantSightings(a, manySightings+more)

				a.stop()
				before := c.tables["a"].Stats().RowsRead
				a = c.start("a")
				if c.pass(time.Minute); c.tables["a"].Stats().RowsRead-before > checkpointLines+100 {
					t.Errorf("the next start read %d rows", c.tables["a"].Stats().RowsRead-before)
				}
				c.wantSightings(a, manySightings+more)
			})
		})
	}
}

func TestReadsFailWhileLostRowsAreRestored(t *testing.T) {
	t.Parallel()
	for _, lose := range []func(*tabletest.DB){
		(*tabletest.DB).Clear,
		func(db *tabletest.DB) { db.Corrupt(sightingsTable, privatePath+"@v1.0.0") },
	} {
		inCluster(t, func(t *testing.T, c *cluster) {
			t.Helper()
			a := c.start("a")
			c.importSightings(a, numbered(0, manySightings))
			lose(c.tables["a"])
			if _, err := a.Zips([]module.Version{{Path: privatePath, Version: "v1.0.0"}}); cacheapi.ReasonOf(err) != cacheapi.Busy {
				t.Errorf("got %v, want busy", err)
			}
			c.pass(time.Minute)
			c.wantSightings(a, manySightings)
		})
	}
}

func TestNewNodePullsAllSightingsAndAReturningOneOnlyRecentOnes(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		const missed = 2 * checkpointLines
		a := c.start("a")
		c.importSightings(a, numbered(0, 2*manySightings))
		b := c.start("b")
		c.pass(time.Minute)
		c.wantSightings(b, 2*manySightings)

		b.stop()
		c.importSightings(a, numbered(2*manySightings, 2*manySightings+missed))
		c.with(func() { c.pulled = 0 })
		b = c.start("b")
		c.pass(time.Minute)
		c.wantSightings(b, 2*manySightings+missed)
		c.with(func() {
			if c.pulled > 4*missed {
				t.Errorf("%d sightings were sent for %d missing ones", c.pulled, missed)
			}
		})
	})
}

func FuzzDecodeTables(f *testing.F) {
	f.Add((&checkpoint{1, 2, 3, true, &set{trees: map[string]timeline{testKey: {{1, 2}, {3, 5}}}}}).encode())
	f.Add(Row(numbered(0, 2).sightings).encode())
	f.Fuzz(func(t *testing.T, data []byte) {
		if c := decodeCheckpoint(data); !reflect.DeepEqual(decodeCheckpoint(c.encode()), c) {
			t.Errorf("%+v changed", c)
		}
		if r := decodeRow(content.Key{}, data); !slices.Equal(decodeRow(content.Key{}, r.encode()), r) {
			t.Errorf("%+v changed", r)
		}
	})
}

func TestCorruptFileIsRepairedFromOtherNodes(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		a := c.start("a")
		c.start("b")
		e := numbered(0, 3*maxStatements)
		if err := a.Import(t.Context(), e.proto()); err != nil {
			t.Fatal(err)
		}
		a.stop()
		file := filepath.Join(c.dir, "a")
		if err := os.Truncate(file, 100_001); err != nil {
			t.Fatal(err)
		}
		c.start("a")
		c.pass(time.Second)
		data, err := os.ReadFile(file)
		if got, _, corrupt := decode(data); err != nil || corrupt != 0 || got.len() != e.len() {
			t.Errorf("the file has %d statements and %d corrupt lines (%v), want %d and 0", got.len(), corrupt, err, e.len())
		}
	})
}
