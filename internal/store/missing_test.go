package store

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// indexed reports whether name has an index entry, whether or not its file exists.
func indexed(d *Disk, name string) bool {
	_, err := d.record(name)
	return err == nil
}

// A crash, a failing disk or an external deletion can leave an index entry without a file. The
// entry is dropped at startup, when the disk becomes writable again, and by Disk.Check.
func TestIndexEntryWithoutAFileIsDropped(t *testing.T) {
	t.Parallel()
	const name, other = "example.com/a/@v/v1.0.0.info", "example.com/a/@v/v1.0.0.mod"
	deleteFile := func(t *testing.T, d *Disk) {
		t.Helper()
		mustCommit(t, d, name, "x")
		mustCommit(t, d, other, "x")
		path, err := d.path("open", name)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
	check := func(t *testing.T, d *Disk) {
		t.Helper()
		if indexed(d, name) || !indexed(d, other) {
			t.Errorf("there is an entry without a file: %v, and one with a file: %v, want only the latter", indexed(d, name), indexed(d, other))
		}
	}
	t.Run("start", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			dir := t.TempDir()
			d := openTest(t, dir)
			synctest.Wait() // otherwise the check of this start may see the file before it is deleted
			deleteFile(t, d)
			if err := d.Close(); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Hour)
			d = openTest(t, dir)
			defer d.Close()
			synctest.Wait()
			check(t, d)
		})
	})
	t.Run("failing disk", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			d := newFaultyDisk(t)
			defer d.Close()
			fails := func() error { return &syscallError{syscall.EIO} }
			d.inject("indexed", fails)
			if err := commit(t, d.Disk, "example.com/b/@v/v1.0.0.info", "x"); err == nil || indexed(d.Disk, "example.com/b/@v/v1.0.0.info") {
				t.Errorf("commit that fails after its entry is written: error %v, still indexed: %v", err, indexed(d.Disk, "example.com/b/@v/v1.0.0.info"))
			}
			d.inject("indexed", nil)
			time.Sleep(2 * probeInterval)
			deleteFile(t, d.Disk)
			d.inject("probe", fails)
			time.Sleep(2 * probeInterval)
			d.wantState(t, true, false)
			d.inject("probe", nil)
			time.Sleep(2 * probeInterval)
			d.wantState(t, false, false)
			check(t, d.Disk)
		})
	})
	t.Run("check", func(t *testing.T) {
		t.Parallel()
		d := openTest(t, t.TempDir())
		deleteFile(t, d)
		if err := d.Check(t.Context(), name, noPace); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("Check: %v, want %v", err, fs.ErrNotExist)
		}
		check(t, d)
	})
}
