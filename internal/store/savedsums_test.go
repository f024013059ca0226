package store

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	bolt "go.etcd.io/bbolt"
)

func TestStartWalksTheIndexOnlyIfItsSavedStateIsOutdated(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		whileClosed func(t *testing.T, index string)
		walks       bool
	}{
		"clean restart":        {func(*testing.T, string) {}, false},
		"restart after a year": {func(*testing.T, string) { time.Sleep(365 * 24 * time.Hour) }, false},
		"write by an older release": {func(t *testing.T, index string) {
			t.Helper()
			changeIndex(t, index, func(*bolt.Tx) error { return nil })
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := openPartitioned(t, t.TempDir())
				fillIndex(t, d, 2*scanPage)
				d.Close()
				d = openPartitioned(t, d.dir) // catches up with the changes
				want := mustSums(t, d)
				synctest.Wait()
				d.Close()
				test.whileClosed(t, filepath.Join(d.dir, "index.db"))

				d = openPartitioned(t, d.dir)
				defer d.Close()
				got := mustSums(t, d)
				synctest.Wait()
				if pages := d.index.file.pagesRead.Load(); pages > 50 != test.walks || !slices.Equal(got, want) {
					t.Errorf("read %d pages for the sums %v, want %v", pages, got, want)
				}
			})
		})
	}
}

func TestSumsAfterACrashAreSavedOnesUnlessAnEntryWasCorrupt(t *testing.T) {
	t.Parallel()
	d := openPartitioned(t, t.TempDir())
	fillIndex(t, d, 2*scanPage)
	mustSums(t, d)
	saved := func() *partitionSums {
		t.Helper()
		path := filepath.Join(t.TempDir(), "index.db")
		// tx.CopyFile would create the copy through the index's OpenFile option, which replaces indexFile.file.
		var content bytes.Buffer
		err := d.index.file.bolt.View(func(tx *bolt.Tx) error {
			_, err := tx.WriteTo(&content)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, content.Bytes(), 0o600); err != nil {
			t.Fatal(err)
		}
		f, err := openIndexFile(path, d.index.partition, newDamageLog(func(string, error) {}))
		if err != nil {
			t.Fatal(err)
		}
		defer f.bolt.Close()
		return &f.partitions
	}
	names := walkNames(t, d)
	mustCommit(t, d, names[0], "other content")
	if err := d.Remove(names[1]); err != nil {
		t.Fatal(err)
	}
	if s := saved(); !s.counted.Load() || !slices.Equal(s.sums, mustSums(t, d)) {
		t.Errorf("saved the sums %v, want %v", s.sums, mustSums(t, d))
	}

	if err := d.index.submit(&indexWrite{bucket: bucketObjects, name: names[2], value: []byte("no checksum")}); err != nil {
		t.Fatal(err)
	}
	walkNames(t, d)
	mustCommit(t, d, names[1], "x")
	if saved().counted.Load() {
		t.Error("the sums are still valid after a walk met a corrupt entry")
	}
}
