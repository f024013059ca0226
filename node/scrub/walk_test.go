package scrub_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/node/scrub"
)

// scanCounter counts the backlogs of a real disk, and cannot open one of its objects.
type scanCounter struct {
	*store.Disk

	scans      int
	unreadable string
}

func (d *scanCounter) Unchecked(ctx context.Context, before time.Time, limit int) (store.Backlog, error) {
	d.scans++
	return d.Disk.Unchecked(ctx, before, min(limit, 10)) // as if the store had many batches
}

func (d *scanCounter) Check(ctx context.Context, name string, pace func(int, time.Duration) error) error {
	if name == d.unreadable {
		return errors.New("too many open files")
	}
	return d.Disk.Check(ctx, name, pace)
}

func TestScrubNowWalksADiskOnceAndResumesWithTheUncheckedObjects(t *testing.T) {
	t.Parallel()
	const count = 300
	disk, err := store.OpenDisk(store.DiskConfig{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer disk.Close()
	for i := range count {
		p, err := disk.Create(name(i))
		if err == nil {
			_, err = p.Commit(store.Proof{Verified: true})
		}
		if err := errors.Join(err, disk.Backdate(name(i), time.Now().Add(-2*day))); err != nil {
			t.Fatal(err)
		}
	}
	d := &scanCounter{Disk: disk, unreadable: name(7)}
	var last scrub.Progress
	scrubNow := func() error {
		return scrub.New(scrub.Config{Disk: d}).ScrubNow(t.Context(), 0, false, func(p scrub.Progress) error { last = p; return nil })
	}
	if err := scrubNow(); err == nil || last.Objects != count-1 || last.TotalObjects != count || d.scans != 1 {
		t.Errorf("%v, %+v after %d scans, want an error and all but one object after one scan", err, last, d.scans)
	}
	d.unreadable = ""
	if err := scrubNow(); err != nil || last.Objects != 1 || last.TotalObjects != 1 {
		t.Errorf("%v, %+v, want only the remaining object", err, last)
	}
}

func TestBackgroundScrubOfSeveralPagesKeepsItsPeriodDespiteHourlyRestarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := dirWith(t, store.CheckPageSize+100)
		time.Sleep(25 * day)
		disk, err := store.OpenDisk(store.DiskConfig{Dir: dir})
		if err != nil {
			t.Fatal(err)
		}
		defer disk.Close()
		for range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			_ = scrub.New(scrub.Config{Disk: disk}).Run(ctx)
			cancel()
		}
		if b, err := disk.Unchecked(t.Context(), time.Now().Add(-day), 0); err != nil || b.Objects != 0 {
			t.Errorf("%d objects are unchecked: %v", b.Objects, err)
		}
	})
}

// dirWith returns a data directory with empty objects.
func dirWith(t *testing.T, objects int) string {
	t.Helper()
	dir := t.TempDir()
	disk, err := store.OpenDisk(store.DiskConfig{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	var commits errgroup.Group
	commits.SetLimit(128)
	for i := range objects {
		commits.Go(func() error {
			p, err := disk.Create(name(i))
			if err == nil {
				_, err = p.Commit(store.Proof{Verified: true})
			}
			return err
		})
	}
	if err := errors.Join(commits.Wait(), disk.Close()); err != nil {
		t.Fatal(err)
	}
	return dir
}
