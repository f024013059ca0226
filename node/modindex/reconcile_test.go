package modindex

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/indexorder"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/tabletest"
)

// manyZips is a store whose zips are in another order by name than by time.
type manyZips struct {
	tabletest.DB

	count int
}

func (d *manyZips) FirstTimes(versions ...string) ([]int64, error) {
	return indexorder.Times(d, versions...)
}
func (d *manyZips) PutFirsts(all ...store.First) error { return indexorder.Put(d, all...) }
func (d *manyZips) Firsts(from int64, limit int) ([]store.First, int64, error) {
	return indexorder.Scan(d, from, limit)
}

func (d *manyZips) Walk(_ context.Context, _ string, visit func(store.Entry) bool) error {
	for i := range d.count {
		visit(store.Entry{Name: fmt.Sprintf("example.com/m/@v/v1.0.%d.zip", i), Stored: time.UnixMicro(int64(1 + i*7919%d.count))})
	}
	return nil
}

func TestMoreZipsThanOneWalkCollectsAreAllIndexedAtTheirStorageTimes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		disk := &manyZips{count: 2 * minWalkBatch}
		k := New(Config{Disk: disk, Purges: purge.NewSet()})
		if err := errors.Join(k.load(t.Context()), k.reconcile(t.Context())); err != nil || k.index.count() != disk.count || k.index.latest != int64(disk.count) {
			t.Errorf("indexed %d of %d zips, the last at %d: %v", k.index.count(), disk.count, k.index.latest, err)
		}
	})
}

func TestStoredTotalsEqualARecountAfterEntriesAreAddedAndMoved(t *testing.T) {
	t.Parallel()
	disk, err := store.OpenDisk(store.DiskConfig{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer disk.Close()
	x := newIndex(disk, nil)
	err = x.load(t.Context())
	for i := range int64(60) {
		err = errors.Join(err, x.merge([]store.First{{Version: fmt.Sprint("example.com/m@v1.0.", i%23), Time: 1 + i*time.Hour.Microseconds()/4}}), x.save())
	}
	stored, valid := indexorder.LoadTotals(x.tables)
	want, countErr := x.recount(t.Context())
	if err := errors.Join(err, countErr); err != nil || !valid || !maps.Equal(stored.Hours, want.Hours) || stored.Latest != want.Latest {
		t.Errorf("got %+v, %t, %v, want %+v", stored, valid, err, want)
	}
}

func (d *manyZips) Tables() table.DB { return &d.DB }
