package store

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/store/table/changes"
)

// openJustFull opens an index of versions with a limit at which it has to evict.
func openJustFull(t *testing.T, versions int, archive string) *Disk {
	t.Helper()
	d := openTest(t, t.TempDir())
	synctest.Wait()
	names := make([]string, versions)
	for i := range names {
		names[i] = fmt.Sprintf("example.com/m%d/@v/v1.0.0.zip", i)
	}
	if err := d.AddEntries(names); err != nil {
		t.Fatal(err)
	}
	limit := Limit{Bytes: int64(float64(d.Usage().Taken) / 0.91)}
	// Otherwise the next start drops the entries, because they have no files.
	if err := (changes.Reader{DB: d.Tables(), Name: "orphans"}).CatchUp(t.Context(), func([]string) error { return nil }, func() error { return nil }); err != nil {
		t.Fatal(err)
	}
	d.Close()
	d, err := OpenDisk(DiskConfig{Dir: d.dir, Limit: limit, Archive: archive})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	synctest.Wait()
	return d
}

func TestRowsReadPerEvictedFileDoNotGrowWithTheIndex(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, versions := range []int{scanPage, 8 * scanPage} {
			d := openJustFull(t, versions, "")
			if rows, files := d.Tables().Stats().RowsRead, d.Usage().Evicted[Public].Objects; files == 0 || rows/files > 60 {
				t.Errorf("with %d versions, read %d rows to evict %d files", versions, rows, files)
			}
		}
	})
}

func TestIndexWithNothingToEvictIsNotScannedForEachCommit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const versions = 2 * scanPage
		d := openJustFull(t, versions, "file:///down")
		before := d.Tables().Stats().RowsRead
		for i := range 10 {
			mustCommit(t, d, fmt.Sprintf("example.com/new/@v/v1.0.%d.zip", i), "x")
			synctest.Wait()
		}
		if rows := d.Tables().Stats().RowsRead - before; before < versions || rows > versions {
			t.Errorf("read %d rows for the first pass, and %d for 10 commits", before, rows)
		}
	})
}

func TestInfoThatIsAddedLaterDoesNotDelayTheEvictionOfAZip(t *testing.T) {
	t.Parallel()
	const old, recent = "example.com/old/@v/v1.0.0", "example.com/recent/@v/v1.0.0"
	d := openLimited(t, t.TempDir(), 1<<30)
	commitVersion(t, d, recent, 100)
	commitVersion(t, d, old, 100)
	if err := d.Backdate(old+".zip", time.Now().AddDate(0, -1, 0)); err != nil {
		t.Fatal(err)
	}
	candidates, _, err := d.coldest(t.Context(), 1)
	if err != nil || len(candidates) == 0 || candidates[0].name != old+"." {
		t.Errorf("got %+v, %v; want %s first", candidates, err, old)
	}
}
