package store

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/ringmod/ringmod/internal/store/table"
)

func TestFlippedBitInARowIsDamageOnce(t *testing.T) {
	t.Parallel()
	const rows = 300
	key := func(i int) string { return fmt.Sprintf("row-%03d-key", i) }
	random := rand.New(rand.NewPCG(1, 1))
	for range 40 {
		d := openTest(t, t.TempDir())
		var writes []table.Change
		for i := range rows {
			writes = append(writes, table.Put("new", key(i), []byte("value")))
		}
		mustApply(t, d, writes...)
		d.Close()
		path, lost := filepath.Join(d.dir, "index.db"), key(random.IntN(rows))
		data, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		flip(t, path, int64(bytes.Index(data, []byte(lost+"value"))+random.IntN(len(lost+"value"))), 1<<random.IntN(8))

		d = openTest(t, d.dir)
		got, err := d.Tables().Get("new", lost)
		damage := d.Tables().Damage("new")
		if err != nil || got[0] != nil || damage == 0 {
			t.Fatalf("%s: got %q, %v and the damage %d", lost, got, err, damage)
		}
		mustApply(t, d, writes...)
		d.Close()

		d = openTest(t, d.dir)
		if all, _, err := d.Tables().Scan("new", "", 2*rows); err != nil || len(all) != rows || d.Tables().Damage("new") != damage {
			t.Fatalf("%s: after the repair, got %d rows, %v and the damage %d, want %d", lost, len(all), err, d.Tables().Damage("new"), damage)
		}
		d.Close()
	}
}

func TestIndexThatIsBehindTheFilesCatchesUp(t *testing.T) {
	t.Parallel()
	const evicted, added = "example.com/a/@v/v1.0.0.mod", "example.com/b/@v/v1.0.0.mod"
	for name, test := range map[string]struct {
		// restore changes dir, given a copy that was made while it was in use.
		restore    func(dir, backup string) error
		losesTable bool
	}{
		"deleted": {func(dir, _ string) error { return os.Remove(filepath.Join(dir, "index.db")) }, true},
		"deleted without a stamp": {func(dir, _ string) error {
			return errors.Join(os.Remove(filepath.Join(dir, "index.db")), os.Remove(filepath.Join(dir, stampFile)))
		}, true},
		"restored": {func(dir, backup string) error {
			return os.Rename(filepath.Join(backup, "index.db"), filepath.Join(dir, "index.db"))
		}, true},
		"copied before the files": {func(dir, backup string) error {
			return errors.Join(os.Rename(filepath.Join(backup, "index.db"), filepath.Join(dir, "index.db")), os.Rename(filepath.Join(backup, stampFile), filepath.Join(dir, stampFile)))
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d, backup := openTest(t, t.TempDir()), t.TempDir()
				if d.index.stamp.inode == 0 {
					t.Skip("the system has no inodes, or cannot copy locked files")
				}
				mustCommit(t, d, evicted, content("a", 10))
				synctest.Wait()
				err := errors.Join(os.CopyFS(backup, os.DirFS(d.dir)), d.Remove(evicted))
				mustCommit(t, d, added, content("b", 10))
				if err := errors.Join(err, d.Close(), test.restore(d.dir, backup)); err != nil {
					t.Fatal(err)
				}
				d = openTest(t, d.dir)
				synctest.Wait()
				db := d.Tables()
				if got := walkNames(t, d); !slices.Equal(got, []string{added}) || db.Stats().Rebuilding || db.Damage("any") != 0 != test.losesTable {
					t.Errorf("got %q, %+v and the damage %d", got, db.Stats(), db.Damage("any"))
				}
				d.Close()
				if d = openTest(t, d.dir); d.isRebuilding() || d.damage.of(bucketObjects) != db.Damage(bucketObjects) {
					t.Error("the next start repeats the repair")
				}
			})
		})
	}
}
