package store

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/ringmod/ringmod/internal/store/table"
)

// longPath makes a tree of a few thousand rows several levels deep.
func longPath(i int) string { return fmt.Sprintf("example.com/m%06d/%s", i, strings.Repeat("x", 200)) }

// pagesRead returns how many index pages each operation reads in an index with n modules.
func pagesRead(t *testing.T, n int) (pages map[string]int64) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		d := openTest(t, t.TempDir())
		defer d.Close()
		synctest.Wait()
		var names []string
		var rows []table.Change
		for i := range n {
			names, rows = append(names, longPath(i)+"/@v/v1.0.0.zip"), append(rows, table.Put("rows", longPath(i), nil))
		}
		if err := d.AddEntries(names); err != nil {
			t.Fatal(err)
		}
		if err := d.Tables().Apply(rows...); err != nil {
			t.Fatal(err)
		}
		pages = map[string]int64{}
		for name, operation := range map[string]func() error{
			"walk of a module": func() error { return d.Walk(t.Context(), longPath(7), func(Entry) bool { return true }) },
			"walk, per 1000 rows": func() error {
				return d.Walk(t.Context(), "", func(Entry) bool { return true })
			},
			"versions": func() error { _, err := d.Versions(1, longPath(7)); return err },
			"modules":  func() error { _, err := d.ModulesFrom(longPath(7), 3); return err },
			"scan":     func() error { _, _, err := d.Tables().Scan("rows", longPath(7), 10); return err },
			"get":      func() error { _, err := d.Tables().Get("rows", names[:100]...); return err },
			"apply":    func() error { return d.Tables().Apply(rows[:100]...) },
			"uses":     func() error { d.uses.record(names[7]); return d.flushUses() },
		} {
			before := d.index.file.pagesRead.Load()
			if err := operation(); err != nil {
				t.Fatal(name, err)
			}
			pages[name] = d.index.file.pagesRead.Load() - before
		}
		pages["walk, per 1000 rows"] /= int64(n / 1000)
	})
	return pages
}

func TestPagesReadByAnOperationDoNotGrowWithTheIndex(t *testing.T) {
	t.Parallel()
	small, large := pagesRead(t, 1000), pagesRead(t, 16_000)
	for name, pages := range large {
		if pages == 0 || pages > 2*small[name] {
			t.Errorf("%s read %d pages of a small index and %d of one with 16 times the rows", name, small[name], pages)
		}
	}
}

// Validation that mistakes an intact page for a corrupt one would discard the whole index.
func TestIntactIndexPassesValidationAfterRandomWrites(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	random := rand.New(rand.NewPCG(1, 2))
	stored := map[string]bool{}
	for round := range 60 {
		var changes []table.Change
		for first, i := random.IntN(2000), 0; i < 300; i++ {
			key := longPath(first + i*(1+round%3))
			if stored[key] = round%5 < 3; stored[key] {
				changes = append(changes, table.Put("rows", key, make([]byte, 1<<random.IntN(14))))
			} else {
				changes = append(changes, table.Delete("rows", key))
				delete(stored, key)
			}
		}
		if err := d.Tables().Apply(changes...); err != nil {
			t.Fatal(err)
		}
		rows, _, err := d.Tables().Scan("rows", "", 1<<20)
		if err != nil || len(rows) != len(stored) || slices.ContainsFunc(rows, func(r table.Row) bool { return !stored[r.Key] }) {
			t.Fatalf("round %d: %d rows, %v, want %d", round, len(rows), err, len(stored))
		}
	}
}

// A scan reaches the damaged pointer by stepping from the previous leaf, not by a search.
func TestScanDetectsAPointerToTheWrongPage(t *testing.T) {
	t.Parallel()
	for name, wrong := range map[string]func(root uint64, p treePage) uint64{
		"ancestor":     func(root uint64, _ treePage) uint64 { return root },
		"earlier leaf": func(_ uint64, p treePage) uint64 { return p.child(0) },
		"later leaf":   func(_ uint64, p treePage) uint64 { return p.child(p.count() - 1) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := openTest(t, t.TempDir())
			objects := fill(t, d, 150)
			root, pageSize := objectsRoot(t, d)
			f, err := os.OpenFile(filepath.Join(d.dir, "index.db"), os.O_RDWR, 0)
			if err != nil {
				t.Fatal(err)
			}
			p, at := make(treePage, pageSize), int64(root)*int64(pageSize)
			if _, err = f.ReadAt(p, at); err == nil {
				binary.LittleEndian.PutUint64(p.element(p.count() - 2)[8:], wrong(root, p))
				_, err = f.WriteAt(p, at)
			}
			if f.Close(); err != nil {
				t.Fatal(err)
			}
			walkNames(t, d)
			if _, err := os.Stat(filepath.Join(d.dir, "index.db.broken")); err != nil {
				t.Errorf("the index was not replaced: %v", err)
			}
			eventually(t, "the index is rebuilt", func() bool { return len(walkNames(t, d)) == len(objects) })
		})
	}
}
