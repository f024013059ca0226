package store

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestDiskWithoutASourceEvictsOnlyOrphanedVersions(t *testing.T) {
	t.Parallel()
	const size, versions = 1 << 20, 8
	const tile, orphan = "sumdb/sum.golang.org/tile/8/0/001", "moved.example/m/@v/v1.0.0"
	dir := t.TempDir()
	open := func(limit int64) *Disk {
		d, err := OpenDisk(DiskConfig{Dir: dir, Inspect: inspectContent, Limit: Limit{Bytes: limit}, NoSource: true, Class: func(name string) Class {
			if strings.HasPrefix(name, orphan) {
				return Orphaned
			}
			return Public
		}})
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	version := func(i int) string { return fmt.Sprintf("example.com/m/@v/v1.%d.0", i) }
	d := open(20 * size)
	mustCommit(t, d, tile, "x")
	commitVersion(t, d, orphan, size)
	for i := range versions {
		commitVersion(t, d, version(i), size)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}

	d = open(4 * size) // as if another program had filled the file system
	defer d.Close()
	if err := commit(t, d, version(versions)+".zip", content("new", size)); !errors.Is(err, ErrFull) {
		t.Errorf("a write beyond the limit: got %v", err)
	}
	eventually(t, "the eviction of the orphaned version", func() bool { return countObjects(t, d, orphan) == 0 })
	for i := range versions {
		if countObjects(t, d, version(i)) != 3 {
			t.Errorf("%s was evicted", version(i))
		}
	}
	if _, err := d.Stat(tile); err != nil {
		t.Errorf("the tile: %v", err)
	}
}
