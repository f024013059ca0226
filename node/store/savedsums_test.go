package store

import (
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
		"clean restart": {func(*testing.T, string) {}, false},
		"old sums":      {func(*testing.T, string) { time.Sleep(maxSumsAge) }, true},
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
